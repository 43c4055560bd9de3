//! What is wrong with the certificates in a file, or will be soon, before a handshake fails for it.

use std::path::Path;
use std::time::{Duration, SystemTime};

use crate::roots::Rules;
use crate::verify::{Link, check_uses, date, issuers};
use crate::{Identity, Purpose, Refusal, Roots};

const DAY_SECONDS: u64 = 24 * 3600;

/// The remaining time of a certificate from which on it is a concern.
pub const EXPIRY_NOTICE: Duration = Duration::from_secs(30 * DAY_SECONDS);

/// Maximum number of trusted certificates that are named. A bundle of public authorities may have many old ones.
const NAMED_COUNT_MAX: usize = 5;

impl Identity {
    /// Returns a sentence for each certificate of the chain that is not valid at `now` or expires within
    /// [`EXPIRY_NOTICE`], and one if others will refuse the chain for one of `purposes`. It was read from `file`.
    pub fn concerns(&self, file: &Path, purposes: &[Purpose], now: SystemTime) -> Vec<String> {
        let Some((leaf, others)) = self.chain.split_first() else {
            return Vec::new();
        };
        let file = file.display();
        let mut concerns = Vec::new();
        if let Some(state) = lapse(leaf, now) {
            let advice = advice(leaf, now, "replace the file");
            concerns.push(format!("the certificate in {file} {state}; {advice}"));
        }
        for link in others.iter().filter(|link| !is_renewed(link, others, now)) {
            concerns.extend(lapse(link, now).map(|state| {
                let (name, advice) = (link.name(), advice(link, now, "replace it in the file"));
                format!("the CA {name} in {file} {state}; {advice}")
            }));
        }
        let mut chain = issuers(leaf, &others.iter().collect::<Vec<_>>(), now);
        chain.insert(0, leaf);
        let unfit = purposes.iter().find_map(|purpose| {
            let error = check_uses(&chain, *purpose).err()?;
            let reason = match Refusal::of(&error) {
                Some(refusal) if refusal.is_unsupported => return None,
                Some(refusal) => refusal.explanation.clone(),
                None => format!(
                    "its extendedKeyUsage lacks {}Auth; replace the file",
                    purpose.name()
                ),
            };
            let purpose = purpose.name();
            Some(format!(
                "the certificate in {file} is refused for use by a {purpose}: {reason}"
            ))
        });
        concerns.extend(unfit);
        concerns
    }

    /// Returns true if it is itself among `roots`.
    pub fn is_pinned_in(&self, roots: &Roots) -> bool {
        let leaf = self.chain.first();
        leaf.is_some_and(|leaf| roots.links().any(|link| link.der == leaf.der))
    }
}

impl Roots {
    /// Returns those of them that stand above the certificate of `identity`.
    #[must_use]
    pub fn above(mut self, identity: &Identity, now: SystemTime) -> Self {
        let pool: Vec<&Link> = self.links().chain(identity.chain.iter()).collect();
        let above = identity.chain.first().map(|leaf| issuers(leaf, &pool, now));
        let above: Vec<Link> = above.into_iter().flatten().cloned().collect();
        self.trusted.retain(|trusted| above.contains(&trusted.link));
        self
    }

    /// Returns a sentence for each certificate from a file that is not valid at `now`, expires within
    /// [`EXPIRY_NOTICE`], or makes nobody trusted for one of `purposes`. Only the first few are named.
    pub fn concerns(&self, purposes: &[Purpose], now: SystemTime) -> Vec<String> {
        let mut found = Vec::new();
        for trusted in &self.trusted {
            let (link, Some(file)) = (&trusted.link, &trusted.file) else {
                continue;
            };
            let is_authority = link.may_sign();
            let is_useless = |purpose: &&Purpose| {
                let allows = |as_authority| link.forbids(**purpose, as_authority).is_none();
                // `openssl req -x509` marks the certificate of a node as an authority, too.
                let is_node = !is_authority || !link.description.host_names.is_empty();
                let is_pinned_peer = is_node && self.rules == Rules::Peers;
                let is_allowed = is_pinned_peer || allows(is_authority);
                !link.trust(**purpose).unwrap_or(is_allowed)
            };
            let state = match (lapse(link, now), purposes.iter().find(is_useless)) {
                (Some(state), _) if !is_renewed(link, self.links(), now) => state,
                (_, Some(purpose)) => format!("is not for {}s, so it admits none", purpose.name()),
                _ => continue,
            };
            let kind = match is_authority {
                true => "authority",
                false => "trusted certificate",
            };
            let (name, file, end) = (link.name(), file.display(), link.description.not_after);
            // Those that end about now matter most.
            let distance = end
                .duration_since(now)
                .unwrap_or_else(|past| past.duration());
            let advice = advice(
                link,
                now,
                "replace it in the file, or remove it if nobody needs it",
            );
            let text = format!("the {kind} {name} in {file} {state}; {advice}");
            found.push((distance, text));
        }
        found.sort();
        let more = found.len().saturating_sub(NAMED_COUNT_MAX);
        let named = found.into_iter().take(NAMED_COUNT_MAX);
        let more = (more > 0).then(|| {
            let subject = if more == 1 {
                "certificate needs"
            } else {
                "certificates need"
            };
            format!(
                "{more} more trusted {subject} attention; look at the file with nsctl certs show"
            )
        });
        named.map(|(_, text)| text).chain(more).collect()
    }
}

/// Says that a certificate is not valid at `now`, or not much longer.
fn lapse(link: &Link, now: SystemTime) -> Option<String> {
    let (from, until) = (link.description.not_before, link.description.not_after);
    match until.duration_since(now) {
        _ if now < from => Some(format!("is refused until it is valid, on {}", date(from))),
        Ok(left) if left > EXPIRY_NOTICE => None,
        Ok(left) => Some(match left.as_secs() / DAY_SECONDS {
            1 => "ends in 1 day".to_owned(),
            days => format!("ends in {days} days"),
        }),
        Err(_) => Some(format!("has expired on {}, and is refused", date(until))),
    }
}

/// Returns the way out of a lapse. A certificate from the future is usually fine, and the clock is not.
fn advice(link: &Link, now: SystemTime, replacement: &str) -> String {
    if now < link.description.not_before {
        format!(
            "check the clock of this machine, by which today is {}",
            date(now)
        )
    } else {
        replacement.to_owned()
    }
}

/// Returns true if one of `all` takes the place of the authority `link`, and lasts.
fn is_renewed<'a>(link: &Link, all: impl IntoIterator<Item = &'a Link>, now: SystemTime) -> bool {
    let mut all = all.into_iter();
    all.any(|other| other.is_twin_of(link) && lapse(other, now).is_none())
}
