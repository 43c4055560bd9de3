//! The search for a chain from a peer's certificate to a trusted one, and the checks of that chain, as in OpenSSL.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, Error, ExtendedKeyPurpose};

use super::{Link, Purpose, Refusal};
use crate::Roots;
use crate::roots::Rules;

/// Maximum number of certificates in a chain.
const CHAIN_LEN_MAX: usize = 10;

/// Maximum number of issuers that are tried for one peer. Each costs the verification of a signature.
const TRY_COUNT_MAX: usize = 100;

/// Maximum number of comparisons of names with constraints for one peer.
const COMPARISON_COUNT_MAX: usize = 1 << 18;

/// One verification.
pub(super) struct Search<'a> {
    roots: &'a Roots,
    /// The further certificates that the peer has sent.
    sent: &'a [Link],
    purpose: Purpose,
    now: SystemTime,
    tries_left: usize,
    comparisons_left: usize,
    /// The first reason that tells more than that no issuer is known.
    error: Option<Error>,
    /// The peer's certificate first, each with whether it is a trusted one.
    chain: Vec<(&'a Link, bool)>,
}

impl<'a> Search<'a> {
    /// Verifies that `leaf` is trusted for `purpose` at the time `now`. Its host is not looked at. Returns those of its
    /// names that give rights.
    pub(super) fn verify(
        leaf: &'a Link,
        sent: &'a [Link],
        roots: &'a Roots,
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Vec<String>, Error> {
        let pinned = roots.links().find(|trusted| trusted.der == leaf.der);
        let mut search = Self {
            roots,
            sent,
            purpose,
            now: UNIX_EPOCH + Duration::from_secs(now.as_secs()),
            tries_left: TRY_COUNT_MAX,
            comparisons_left: COMPARISON_COUNT_MAX,
            error: None,
            chain: vec![(pinned.unwrap_or(leaf), pinned.is_some())],
        };
        match search.extend() {
            true if pinned.is_some() => Ok(leaf.description.names.clone()),
            true => Ok(search.vouched_names(leaf)),
            false => Err(search
                .error
                .unwrap_or(CertificateError::UnknownIssuer.into())),
        }
    }

    /// Returns the names of `leaf` that the constraints of each CA in the chain allow.
    fn vouched_names(&self, leaf: &Link) -> Vec<String> {
        let all = self.chain.iter().skip(1);
        let all = all.map(|(link, _)| &link.extensions.constraints);
        let cost: usize = all.clone().map(|it| it.count()).sum();
        let names = leaf.description.names.iter();
        names
            .take(COMPARISON_COUNT_MAX / cost.max(1))
            .filter(|name| all.clone().all(|it| it.vouch_for(name)))
            .cloned()
            .collect()
    }

    /// Returns true if the chain can be continued to one that is valid.
    fn extend(&mut self) -> bool {
        let Some(&(top, is_trusted)) = self.chain.last() else {
            return false;
        };
        let rules = self.roots.rules;
        if is_trusted && (top.is_self_signed() || top.trust(self.purpose).is_some()) {
            return self.finish();
        }
        if top.is_self_signed() && rules != Rules::Peers {
            return self.refuse_self_signed(top);
        }
        let trusted = self.roots.links().map(|link| (link, true));
        // What a peer sends has no say about a certificate that is trusted, but for the way to its root.
        let may_use_sent = !is_trusted || (self.chain.len() == 1 && rules == Rules::Python);
        let sent = self.sent.iter().filter(|_| may_use_sent);
        let sent = sent.map(|link| (link, false));
        let mut has_issuer = false;
        for (issuer, is_trusted) in trusted.chain(sent) {
            if !top.names_issuer(issuer) || self.chain.iter().any(|(it, _)| it.der == issuer.der) {
                continue;
            }
            if self.tries_left == 0 || self.chain.len() == CHAIN_LEN_MAX {
                let text = format!(
                    "no chain of at most {CHAIN_LEN_MAX} certificates was found in {TRY_COUNT_MAX} tries"
                );
                return self.refuse(Refusal::new("certificate chain too long", text));
            }
            self.tries_left -= 1;
            if !self.is_signed_by(top, issuer) {
                continue;
            }
            has_issuer = true;
            self.chain.push((issuer, is_trusted));
            if self.extend() {
                return true;
            }
            self.chain.pop();
        }
        if !is_trusted || has_issuer {
            return false;
        }
        // It is trusted, and its issuer is unknown: OpenSSL's partial chain.
        if rules != Rules::Python {
            return self.finish();
        }
        let reason = match self.chain.len() {
            1 => "unable to get local issuer certificate",
            _ => "unable to get issuer certificate",
        };
        let text = format!(
            "the trusted certificate {} is not self-signed, and Python before 3.13 needs its root as well; add that \
             to the trusted ones",
            top.name()
        );
        self.refuse(Refusal::new(reason, text))
    }

    fn is_signed_by(&mut self, link: &Link, issuer: &Link) -> bool {
        if link.signature.is_by(&issuer.key) == Some(true) {
            return true;
        }
        // Without a reason, another authority has the same name.
        if let Err(refusal) = issuer
            .check_form(true)
            .and(link.check_signature_algorithm())
        {
            self.refuse(refusal);
        }
        false
    }

    fn refuse_self_signed(&mut self, top: &Link) -> bool {
        let name = top.name();
        let mut trusted = self.roots.links();
        if self.chain.len() == 1
            && trusted.any(|root| top.names_issuer(root) && root.may_sign())
            && top.signature.is_by(&top.key) == Some(false)
        {
            let text = format!(
                "{name} has the same subject as its CA, so it counts as self-signed; make it with another subject"
            );
            return self.refuse(Refusal::new("self-signed certificate", text));
        }
        if self.roots.rules != Rules::Python {
            return false;
        }
        let reason = match self.chain.len() {
            1 => "self-signed certificate",
            _ => "self-signed certificate in certificate chain",
        };
        let text = format!("{name} is not trusted; name it with --tls-ca or PYRO_SSL_CACERTS");
        self.refuse(Refusal::new(reason, text))
    }

    fn refuse(&mut self, error: impl Into<Error>) -> bool {
        self.error.get_or_insert_with(|| error.into());
        false
    }

    /// Returns true if the chain, whose signatures are verified and whose top is trusted, is valid.
    fn finish(&mut self) -> bool {
        let links: Vec<&Link> = self.chain.iter().map(|(link, _)| *link).collect();
        let is_pinned = links.len() == 1;
        let checked = self
            .check_trust(&links)
            .and_then(|()| match is_pinned && self.roots.rules == Rules::Peers {
                true => Ok(()),
                false => check_uses(&links, self.purpose),
            })
            .and_then(|()| self.check_dates(&links))
            .and_then(|()| self.check_constraints(&links));
        match checked {
            Ok(()) => true,
            Err(error) => self.refuse(error),
        }
    }

    fn check_trust(&self, links: &[&Link]) -> Result<(), Error> {
        let mut links = links.iter();
        match links.find(|link| link.trust(self.purpose) == Some(false)) {
            Some(link) => Err(rejection(link, self.purpose).into()),
            None => Ok(()),
        }
    }

    fn check_dates(&self, links: &[&Link]) -> Result<(), Error> {
        let unix = |time: SystemTime| {
            UnixTime::since_unix_epoch(time.duration_since(UNIX_EPOCH).unwrap_or_default())
        };
        let time = unix(self.now);
        for (depth, link) in links.iter().enumerate().rev() {
            let (from, until) = (link.description.not_before, link.description.not_after);
            return Err(match (self.now < from, self.now > until, depth) {
                (false, false, _) => continue,
                (true, _, 0) => {
                    let not_before = unix(from);
                    CertificateError::NotValidYetContext { time, not_before }.into()
                }
                (_, _, 0) => {
                    let not_after = unix(until);
                    CertificateError::ExpiredContext { time, not_after }.into()
                }
                (true, ..) => {
                    let text = format!(
                        "the CA {} is valid only from {}; compare the clocks of the machines",
                        link.name(),
                        date(from)
                    );
                    Refusal::new("certificate is not yet valid", text).into()
                }
                _ => {
                    let text = format!(
                        "the CA {} expired on {}; renew its certificate, or replace it and all that it signed",
                        link.name(),
                        date(until)
                    );
                    Refusal::new("certificate has expired", text).into()
                }
            });
        }
        Ok(())
    }

    fn check_constraints(&mut self, links: &[&Link]) -> Result<(), Error> {
        for (height, authority) in links.iter().enumerate() {
            let constraints = &authority.extensions.constraints;
            for (depth, link) in links.iter().enumerate().take(height) {
                if constraints.count() == 0 || (depth > 0 && link.is_self_issued()) {
                    continue;
                }
                let names = link.constrained_names(depth == 0);
                let cost = names.len().saturating_mul(constraints.count());
                let checked = match self.comparisons_left.checked_sub(cost) {
                    Some(left) => {
                        self.comparisons_left = left;
                        names.iter().try_for_each(|name| constraints.check(name))
                    }
                    None => Err("too many names and name constraints"),
                };
                checked.map_err(|reason| {
                    let text = format!(
                        "the name constraints of the CA {} do not allow the names of {}",
                        authority.name(),
                        link.name()
                    );
                    Refusal::new(reason, text)
                })?;
            }
        }
        Ok(())
    }
}

/// Checks that each certificate of a chain, the peer's first, may be used in its place.
pub(crate) fn check_uses(links: &[&Link], purpose: Purpose) -> Result<(), Error> {
    let mut authority_count = 0;
    for (depth, link) in links.iter().enumerate() {
        let name = link.name();
        link.check_form(depth > 0)?;
        if depth > 0 && !link.may_sign() {
            let text = format!(
                "{name} signed a certificate but is not a CA: it lacks basicConstraints CA:TRUE, and \
                 keyCertSign if it has a keyUsage"
            );
            return Err(Refusal::new("invalid CA certificate", text).into());
        }
        match link.forbids(purpose, depth > 0) {
            None => {}
            Some(_) if link.trust(purpose) == Some(true) => {}
            Some("extendedKeyUsage") if depth == 0 => return Err(wrong_purpose(link, purpose)),
            Some(extension) => {
                let purpose = purpose.name();
                let text = format!("the {extension} of {name} is not for {purpose}s; replace it");
                return Err(Refusal::new("unsupported certificate purpose", text).into());
            }
        }
        if let Some(max) = link.extensions.path_len_max
            && authority_count > max
        {
            let text = format!("{name} allows {max} CAs below itself (pathlen)");
            return Err(Refusal::new("path length constraint exceeded", text).into());
        }
        authority_count += u32::from(depth > 0 && !link.is_self_issued());
    }
    Ok(())
}

/// Returns the refusal of a certificate whose trust settings exclude `purpose`.
fn rejection(link: &Link, purpose: Purpose) -> Refusal {
    let (name, purpose) = (link.name(), purpose.name());
    let text = format!(
        "{name} is a TRUSTED CERTIFICATE, but not for {purpose}s; openssl x509 -clrtrust -clrreject removes that limit"
    );
    Refusal::new("certificate rejected", text)
}

fn wrong_purpose(link: &Link, purpose: Purpose) -> Error {
    let known = [
        (Purpose::Server, ExtendedKeyPurpose::ServerAuth),
        (Purpose::Client, ExtendedKeyPurpose::ClientAuth),
    ];
    let allowed = known.into_iter();
    let allowed = allowed.filter(|(other, _)| link.forbids(*other, true).is_none());
    CertificateError::InvalidPurposeContext {
        required: match purpose {
            Purpose::Server => ExtendedKeyPurpose::ServerAuth,
            Purpose::Client => ExtendedKeyPurpose::ClientAuth,
        },
        presented: allowed.map(|(_, name)| name).collect(),
    }
    .into()
}

/// Returns the authorities among `pool` that lead up from `leaf`, by their names and signatures.
pub(crate) fn issuers<'a>(leaf: &'a Link, pool: &[&'a Link], now: SystemTime) -> Vec<&'a Link> {
    let mut chain = vec![leaf];
    let mut top = leaf;
    while !top.is_self_signed() && chain.len() < CHAIN_LEN_MAX {
        let found = pool.iter().filter(|issuer| {
            top.names_issuer(issuer)
                && !chain.contains(issuer)
                && top.signature.is_by(&issuer.key) != Some(false)
        });
        let rank = |issuer: &&&Link| {
            let issuer = &issuer.description;
            (issuer.not_before <= now, issuer.not_after)
        };
        let Some(issuer) = found.max_by_key(rank) else {
            break;
        };
        top = issuer;
        chain.push(top);
    }
    chain.split_off(1)
}

/// Returns the day of `time` in UTC, as in `2031-05-17`.
pub(crate) fn date(time: SystemTime) -> String {
    let seconds = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = i64::try_from(seconds.as_secs()).unwrap_or(i64::MAX);
    let time = x509_parser::time::ASN1Time::from_timestamp(seconds);
    time.map_or_else(|_| String::new(), |it| it.to_datetime().date().to_string())
}
