//! Checks with the code of `hearthd` that the nodes accept each other's certificates: after a change, and while only some hosts
//! have it. Files that are on a host alone are not checked.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use hearth_cli::tls::rustls::pki_types::CertificateDer;
use hearth_cli::tls::rustls::pki_types::pem::PemObject;
use hearth_cli::tls::rustls::{CertificateError, Error};
use hearth_cli::tls::{Refusal, Roots, read_der};

use crate::nsctl::certificates::Made;
use crate::nsctl::failure::Failure;
use crate::nsctl::setup::execute::host_commands::{cluster_command, file_name, path_word};
use crate::nsctl::setup::render::contents::{CA, CERTIFICATE};
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::host::{ADMIN, Node, failed};
use crate::nsctl::setup::spec::hosts::Hosts;

const PROCEDURE: &str = "\"Replace the CA\" in docs/guides/certificates-and-keys.md";

/// The nodes that use TLS with each other.
pub(crate) struct Peers<'a> {
    out: &'a Path,
    all: Vec<Peer>,
}

struct Peer {
    node: Node,
    /// `None` if it is new, or had no TLS.
    old: Option<Files>,
    new: Files,
    /// True if the command does not write its directory.
    is_left_alone: bool,
}

/// What a node presents and trusts. Each path is relative to the cluster's directory.
struct Files {
    chain: Option<(PathBuf, Vec<CertificateDer<'static>>)>,
    roots: Option<(PathBuf, Roots)>,
    is_optional: bool,
}

/// The refusal of a certificate by a node that trusts `ca`.
struct Fault<'a> {
    certificate: &'a Path,
    ca: &'a Path,
    error: Error,
}

/// The way out of a fault. One that is listed earlier may mend the later ones too.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Cure<'a> {
    /// The file `new` lacks a CA of the file `old` that is still needed.
    KeepOldCa { old: &'a Path, new: &'a Path },
    /// The hosts do not trust the administrator's CA yet.
    SpreadNewCa,
    /// This file lacks the CA of the certificate.
    AddCa(&'a Path),
    /// This host needs another certificate.
    Replace(&'a str),
}

/// A fault in words. Without a cure, it is a warning.
struct Finding<'a> {
    text: String,
    cure: Option<Cure<'a>>,
}

impl<'a> Peers<'a> {
    pub(crate) fn new(out: &'a Path) -> Self {
        let all = Vec::new();
        Self { out, all }
    }

    /// Creates the peers of a node that is added while the directories of `hosts` stay as they are.
    pub(crate) fn left_alone(out: &'a Path, hosts: &Hosts) -> Self {
        let all = hosts.written().filter_map(|(node, settings)| {
            let read = || Files::read(out, node, settings, &node.name, None);
            Some(Peer {
                node: node.clone(),
                old: read(),
                new: read()?,
                is_left_alone: true,
            })
        });
        let all = all.collect();
        Self { out, all }
    }

    /// Adds a node that gets the `new` settings, the administrator's CA and, if one was `made`, a certificate.
    pub(crate) fn add(
        &mut self,
        node: &Node,
        old: Option<&Document>,
        new: &Document,
        made: Option<&Made>,
    ) {
        let out = self.out;
        let peer = Files::read(out, node, new, ADMIN, made).map(|new| Peer {
            node: node.clone(),
            old: old.and_then(|old| Files::read(out, node, old, &node.name, None)),
            new,
            is_left_alone: false,
        });
        self.all.extend(peer);
    }

    /// Returns the warnings.
    ///
    /// # Errors
    /// [`Failure::Explained`] with each certificate that would keep two nodes apart.
    pub(crate) fn finish(&self) -> Result<Vec<String>, Failure> {
        let findings = self.all.iter().filter_map(|it| self.worst_finding(it));
        let (mistakes, warnings): (Vec<_>, Vec<_>) = findings.partition(|it| it.cure.is_some());
        let Some(cure) = mistakes.iter().filter_map(|it| it.cure.as_ref()).min() else {
            return Ok(warnings.into_iter().map(|it| it.text).collect());
        };
        let lines = Vec::from_iter(mistakes.iter().map(|it| it.text.as_str())).join("\n  ");
        Err(failed(
            format!("the nodes could not connect to each other:\n  {lines}"),
            &format!("nothing was written. {}", cure.text(self.out)),
        ))
    }

    fn worst_finding<'b>(&'b self, owner: &'b Peer) -> Option<Finding<'b>> {
        if let [_] = self.all.as_slice() {
            // No node depends on it yet, but clients and later nodes do.
            return owner.finding(owner).map(Finding::into_warning);
        }
        let others = self.all.iter().filter(|other| {
            other.node.name != owner.node.name
                && !(other.node.is_learner && owner.node.is_learner)
                && !(other.is_left_alone && owner.is_left_alone)
        });
        let findings = others.filter_map(|other| {
            // Such nodes go on without TLS, and a CA file on the host may complete a chain.
            let may_work =
                owner.new.is_optional && other.new.is_optional || owner.new.roots.is_none();
            let found = owner.finding(other)?;
            Some(if may_work {
                found.into_warning()
            } else {
                found
            })
        });
        findings.min_by_key(|it| it.cure.is_none())
    }
}

impl Peer {
    /// Returns what keeps `other` from accepting this node.
    fn finding<'a>(&'a self, other: &'a Self) -> Option<Finding<'a>> {
        let host = self.node.host.as_str();
        let judge = |own: Option<&'a Files>, others: Option<&'a Files>| own?.judged(host, others?);
        let fault = |own, others| judge(own, others)?.err();
        let (old, new) = (self.old.as_ref(), Some(&self.new));
        let (others_old, others_new) = (other.old.as_ref(), Some(&other.new));
        // A new node should accept what this node's own CAs accept.
        let trusted = others_old.or(old);
        let has_worked = matches!(judge(old, trusted), Some(Ok(())));
        if has_worked
            && let Some(fault) = fault(old, others_new)
            && let Some((old, _)) = &trusted?.roots
        {
            let (when, new) = (", which its host uses now,", fault.ca);
            return Some(fault.finding(when, Some(Cure::KeepOldCa { old, new })));
        }
        if let Some(fault) = fault(new, others_new) {
            let cure = match &fault.error {
                // Time has done that, and it must not hold up other changes.
                _ if fault.is_lapse() && !has_worked => None,
                Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
                    match other.is_left_alone && fault.ca.ends_with(CA) {
                        true => Some(Cure::SpreadNewCa),
                        false => Some(Cure::AddCa(fault.ca)),
                    }
                }
                _ => Some(Cure::Replace(host)),
            };
            return (cure.is_some() || !fault.is_told_as_expiry()).then(|| fault.finding("", cure));
        }
        let fault = fault(new, others_old).filter(|it| has_worked || !it.is_lapse())?;
        // Otherwise a person has replaced the certificate, or mends the CA: the directories do not show what the hosts run.
        let cure = has_worked.then_some(Cure::SpreadNewCa);
        let mut found = fault.finding(", until every host has the new files,", cure);
        if !has_worked {
            found.text += &format!(". For a cluster that runs, see {PROCEDURE}");
        }
        Some(found)
    }
}

impl Files {
    /// Reads the files that `settings` name, with `ca.pem` from the directory `ca_dir`. `None` without TLS between nodes.
    fn read(
        out: &Path,
        node: &Node,
        settings: &Document,
        ca_dir: &str,
        made: Option<&Made>,
    ) -> Option<Self> {
        let mode = settings.string("peer-tls");
        if mode == Some("off") || settings.get("peer-tls-cert").is_none() {
            return None;
        }
        let path = |key: &str| {
            let name = file_name(settings.string(key)?)?;
            Some(Path::new(if name == CA { ca_dir } else { &node.name }).join(name))
        };
        let chain = |file: PathBuf| {
            let chain = match made.filter(|_| file.ends_with(CERTIFICATE)) {
                Some(made) => {
                    vec![CertificateDer::from_pem_slice(made.certificate.as_bytes()).ok()?]
                }
                None => read_der(&out.join(&file)).ok()?,
            };
            Some((file, chain))
        };
        let roots = |file: PathBuf| Roots::read(&out.join(&file)).ok().map(|it| (file, it));
        Some(Self {
            chain: path("peer-tls-cert").and_then(chain),
            roots: path("peer-tls-ca").and_then(roots),
            is_optional: mode == Some("optional"),
        })
    }

    /// Returns the verdict of a node with the `others` files about these, at `host`. `None` if a file is not here.
    fn judged<'a>(&'a self, host: &str, others: &'a Self) -> Option<Result<(), Fault<'a>>> {
        let ((certificate, chain), (ca, roots)) = (self.chain.as_ref()?, others.roots.as_ref()?);
        let own = self.roots.as_ref().map_or(roots, |(_, own)| own);
        let verdict = roots.verify_peer(chain, own, host, SystemTime::now());
        Some(verdict.map_err(|error| Fault {
            certificate,
            ca,
            error,
        }))
    }
}

impl<'a> Fault<'a> {
    /// Returns true if a certificate of the chain is not valid at this time.
    fn is_lapse(&self) -> bool {
        use CertificateError::{ExpiredContext, NotValidYetContext};
        const REASONS: [&str; 2] = ["certificate has expired", "certificate is not yet valid"];
        match &self.error {
            Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }) => true,
            other => Refusal::of(other).is_some_and(|it| REASONS.contains(&it.reason)),
        }
    }

    /// Returns true if the warning about certificates that expire covers it.
    fn is_told_as_expiry(&self) -> bool {
        use CertificateError::ExpiredContext;
        matches!(self.error, Error::InvalidCertificate(ExpiredContext { .. }))
            && self.certificate.ends_with(CERTIFICATE)
    }

    fn finding(&self, when: &str, cure: Option<Cure<'a>>) -> Finding<'a> {
        let reason = match (&self.error, Refusal::of(&self.error)) {
            (_, Some(refusal)) => refusal.to_string(),
            (Error::InvalidCertificate(error), _) => match error {
                CertificateError::UnknownIssuer => "no CA in that file has signed it".to_owned(),
                CertificateError::ExpiredContext { .. } => "it has expired".to_owned(),
                CertificateError::NotValidYetContext { .. } => "it is not valid yet".to_owned(),
                other => other.to_string(),
            },
            (other, _) => other.to_string(),
        };
        let (certificate, ca) = (self.certificate.display(), self.ca.display());
        let text = format!("{certificate}{when} is refused by nodes that trust {ca}: {reason}");
        Finding { text, cure }
    }
}

impl Finding<'_> {
    fn into_warning(self) -> Self {
        Self { cure: None, ..self }
    }
}

impl Cure<'_> {
    fn text(&self, out: &Path) -> String {
        let (update, word) = (cluster_command("update", out), |file: &Path| {
            path_word(&out.join(file))
        });
        let spread = format!(
            "run `{update}` without other options, follow its steps, and go on as in {PROCEDURE}"
        );
        match self {
            Self::KeepOldCa { old, new } => format!(
                "The nodes must trust the old CA too, until each has a certificate of the new one. Put it back with `cat {} >> {}`, {spread}",
                word(old),
                word(new)
            ),
            Self::SpreadNewCa => format!("Every host must first trust the new CA: {spread}"),
            Self::AddCa(file) => format!(
                "Add the certificate's CA to {}. If that was an earlier CA of Hearth, `{update} --renew-certificates` signs the \
                 certificates with the present one; see {PROCEDURE}",
                word(file)
            ),
            Self::Replace(host) => format!(
                "Replace the certificate by one that names its host, and is for servers and clients: `nsctl certs node {host} --dir {}` \
                 makes one, and its key",
                word(Path::new(ADMIN))
            ),
        }
    }
}
