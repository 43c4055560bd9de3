//! Checks with the code of `hearthd` that the nodes accept each other's certificates: after a change, and while only some hosts
//! have got it. Files that exist only on a host are not checked.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use hearth_cli::tls::rustls::pki_types::CertificateDer;
use hearth_cli::tls::rustls::pki_types::pem::PemObject;
use hearth_cli::tls::rustls::{CertificateError, Error};
use hearth_cli::tls::{Refusal, Roots, read_der};

use crate::nsctl::certificates::Made;
use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::setup::shell::{cluster_command, quote_path};
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::files::{ADMIN, CA_PEM, NODE_PEM, sibling_name};
use crate::nsctl::setup::spec::host::Host;
use crate::nsctl::setup::spec::hosts::Hosts;

const GUIDE: &str = "\"Replace the CA\" in docs/guides/certificates-and-keys.md";

/// Collects the nodes that use TLS with each other, and then verifies each one's certificate as each other would.
pub(super) struct PeerTlsCheck<'a> {
    root: &'a Path,
    peers: Vec<Peer>,
}

/// The TLS files of one node before and after the change.
struct Peer {
    host: Host,
    /// `None` if the host is new, or had no TLS.
    old: Option<TlsFiles>,
    new: TlsFiles,
    /// True if the command does not write its directory.
    is_unchanged: bool,
}

/// What a node presents and trusts. A file is `None` if the cluster's directory does not have it.
struct TlsFiles {
    chain: Option<ChainFile>,
    ca: Option<CaFile>,
    /// True for `peer-tls = "optional"`.
    is_optional: bool,
}

struct ChainFile {
    /// Relative to the cluster's directory.
    path: PathBuf,
    certificates: Vec<CertificateDer<'static>>,
}

struct CaFile {
    /// Relative to the cluster's directory.
    path: PathBuf,
    roots: Roots,
}

/// The result of verifying one node's certificate with the CAs that another node trusts.
enum Verification<'a> {
    Accepted,
    Rejected(Rejection<'a>),
    /// A file is missing here, so nothing is known.
    Skipped,
}

/// Why a node that trusts the file `ca` rejects the file `certificate`.
struct Rejection<'a> {
    certificate: &'a Path,
    ca: &'a Path,
    error: Error,
}

/// What the administrator must do about a rejection. Only the first in this order is printed, because it may fix the later ones too.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Remedy<'a> {
    /// Put back a CA of the file `old` that the file `new` lacks, and that is still needed.
    KeepOldCa { old: &'a Path, new: &'a Path },
    /// Give the hosts the administrator's CA first.
    DistributeNewCa,
    /// Add the certificate's CA to this file.
    AddCa { file: &'a Path },
    /// Give this host another certificate.
    ReplaceCertificate { hostname: &'a str },
}

/// A rejection in words. It is an error if it has a remedy, and otherwise a warning.
struct Problem<'a> {
    text: String,
    remedy: Option<Remedy<'a>>,
}

impl<'a> PeerTlsCheck<'a> {
    pub(super) const fn new(root: &'a Path) -> Self {
        Self {
            root,
            peers: Vec::new(),
        }
    }

    /// Begins with the existing `hosts`, for `init --add`, which leaves their directories as they are.
    pub(super) fn with_unchanged_hosts(root: &'a Path, hosts: &Hosts) -> Self {
        let mut check = Self::new(root);
        for (host, settings) in hosts.with_settings() {
            let read = || TlsFiles::read(root, host, settings, &host.name, None);
            let Some(new) = read() else { continue };
            check.peers.push(Peer {
                host: host.clone(),
                old: read(),
                new,
                is_unchanged: true,
            });
        }
        check
    }

    /// Adds a host that gets the `new` settings, the administrator's CA, and the certificate that was just `issued`, if any.
    pub(super) fn add(
        &mut self,
        host: &Host,
        old: Option<&Document>,
        new: &Document,
        issued: Option<&Made>,
    ) {
        let Some(new) = TlsFiles::read(self.root, host, new, ADMIN, issued) else {
            return;
        };
        self.peers.push(Peer {
            host: host.clone(),
            old: old.and_then(|old| TlsFiles::read(self.root, host, old, &host.name, None)),
            new,
            is_unchanged: false,
        });
    }

    /// Returns the warnings, or fails with each certificate that would keep two nodes from connecting.
    pub(super) fn finish(&self) -> Result<Vec<String>, Failure> {
        let mut warnings = Vec::new();
        let mut errors = Vec::new();
        let mut remedies = Vec::new();
        for peer in &self.peers {
            let Some(problem) = self.worst_problem(peer) else {
                continue;
            };
            match problem.remedy {
                Some(remedy) => {
                    errors.push(problem.text);
                    remedies.push(remedy);
                }
                None => warnings.push(problem.text),
            }
        }
        let Some(remedy) = remedies.iter().min() else {
            return Ok(warnings);
        };
        Err(failed(
            format!(
                "the nodes could not connect to each other:\n  {}",
                errors.join("\n  ")
            ),
            &format!("nothing was written. {}", remedy.text(self.root)),
        ))
    }

    /// Returns the first error that any other node has with the certificate of `peer`, or else the first warning.
    fn worst_problem<'b>(&'b self, peer: &'b Peer) -> Option<Problem<'b>> {
        if self.peers.len() == 1 {
            // Verify a single node against its own CA, and only warn: no node depends on it yet, but clients and later nodes do.
            let mut problem = peer.problem_at(peer)?;
            problem.remedy = None;
            return Some(problem);
        }
        let mut problems = Vec::new();
        for verifier in &self.peers {
            let is_itself = verifier.host.name == peer.host.name;
            let never_connect = verifier.host.is_learner && peer.host.is_learner;
            let is_unaffected = verifier.is_unchanged && peer.is_unchanged;
            if is_itself || never_connect || is_unaffected {
                continue;
            }
            let Some(mut problem) = peer.problem_at(verifier) else {
                continue;
            };
            // Only warn if the two can fall back to plain TCP, or if a CA file that is only on the host may complete the chain.
            if peer.new.is_optional && verifier.new.is_optional || peer.new.ca.is_none() {
                problem.remedy = None;
            }
            problems.push(problem);
        }
        problems
            .into_iter()
            .min_by_key(|problem| problem.remedy.is_none())
    }
}

impl Peer {
    /// Returns why `verifier` would reject this node, whichever of the two has got its new files.
    fn problem_at<'a>(&'a self, verifier: &'a Self) -> Option<Problem<'a>> {
        let hostname = self.host.hostname.as_str();
        let own_old = self.old.as_ref();
        let own_new = Some(&self.new);
        let verifier_old = verifier.old.as_ref();
        let verifier_new = Some(&verifier.new);

        // A new verifier has no old files. It should accept whatever this node's own CAs have accepted.
        let trusted_before = verifier_old.or(own_old);
        let before = verify(hostname, own_old, trusted_before);
        let worked_before = matches!(before, Verification::Accepted);

        // The verifier has its new files, and this node not yet.
        if worked_before
            && let Verification::Rejected(rejection) = verify(hostname, own_old, verifier_new)
            && let Some(old_ca) = &trusted_before?.ca
        {
            let remedy = Remedy::KeepOldCa {
                old: &old_ca.path,
                new: rejection.ca,
            };
            return Some(rejection.problem(", which its host uses now,", Some(remedy)));
        }

        // Both have their new files.
        if let Verification::Rejected(rejection) = verify(hostname, own_new, verifier_new) {
            if rejection.is_outside_validity() && !worked_before {
                // The certificate is outside its validity period, and failed before this change too. Do not block other changes
                // for it, and do not repeat the warning of `expiry.rs`.
                return (!rejection.is_expired_node_pem()).then(|| rejection.problem("", None));
            }
            let remedy = if !rejection.is_unknown_issuer() {
                Remedy::ReplaceCertificate { hostname }
            } else if verifier.is_unchanged && rejection.ca.ends_with(CA_PEM) {
                Remedy::DistributeNewCa
            } else {
                Remedy::AddCa { file: rejection.ca }
            };
            return Some(rejection.problem("", Some(remedy)));
        }

        // This node has its new files, and the verifier not yet.
        let Verification::Rejected(rejection) = verify(hostname, own_new, verifier_old) else {
            return None;
        };
        let when = ", until every host has the new files,";
        if worked_before {
            return Some(rejection.problem(when, Some(Remedy::DistributeNewCa)));
        }
        if rejection.is_outside_validity() {
            return None;
        }
        // The old files did not fit together either, so a person has edited them, and they do not show what the hosts run. Only warn.
        let mut problem = rejection.problem(when, None);
        problem.text += &format!(". For a cluster that runs, see {GUIDE}");
        Some(problem)
    }
}

/// Verifies the certificate that a node at `hostname` has in `presenter`, as a node with the files `verifier` would.
fn verify<'a>(
    hostname: &str,
    presenter: Option<&'a TlsFiles>,
    verifier: Option<&'a TlsFiles>,
) -> Verification<'a> {
    let Some(chain) = presenter.and_then(|files| files.chain.as_ref()) else {
        return Verification::Skipped;
    };
    let Some(ca) = verifier.and_then(|files| files.ca.as_ref()) else {
        return Verification::Skipped;
    };
    // A node completes the chain that it presents from its own CA file.
    let own_ca = presenter.and_then(|files| files.ca.as_ref()).unwrap_or(ca);
    let now = SystemTime::now();
    let result = ca
        .roots
        .verify_peer(&chain.certificates, &own_ca.roots, hostname, now);
    match result {
        Ok(()) => Verification::Accepted,
        Err(error) => Verification::Rejected(Rejection {
            certificate: &chain.path,
            ca: &ca.path,
            error,
        }),
    }
}

impl TlsFiles {
    /// Reads the files that `settings` name, or returns `None` if they have no TLS between nodes.
    ///
    /// It reads `ca.pem` from the directory `ca_dir`, and takes a certificate that was just `issued` in place of `node.pem`.
    fn read(
        root: &Path,
        host: &Host,
        settings: &Document,
        ca_dir: &str,
        issued: Option<&Made>,
    ) -> Option<Self> {
        let mode = settings.string("peer-tls");
        if mode == Some("off") || settings.get("peer-tls-cert").is_none() {
            return None;
        }
        let path_of = |key: &str| {
            let name = sibling_name(settings.string(key)?)?;
            let dir = if name == CA_PEM { ca_dir } else { &host.name };
            Some(Path::new(dir).join(name))
        };
        let read_chain = |path: PathBuf| {
            let certificates = match issued {
                Some(made) if path.ends_with(NODE_PEM) => {
                    vec![CertificateDer::from_pem_slice(made.certificate.as_bytes()).ok()?]
                }
                _ => read_der(&root.join(&path)).ok()?,
            };
            Some(ChainFile { path, certificates })
        };
        let read_ca = |path: PathBuf| {
            let roots = Roots::read(&root.join(&path)).ok()?;
            Some(CaFile { path, roots })
        };
        Some(Self {
            chain: path_of("peer-tls-cert").and_then(read_chain),
            ca: path_of("peer-tls-ca").and_then(read_ca),
            is_optional: mode == Some("optional"),
        })
    }
}

impl<'a> Rejection<'a> {
    /// Returns true if a certificate of the chain has expired, or is not valid yet.
    fn is_outside_validity(&self) -> bool {
        use CertificateError::{ExpiredContext, NotValidYetContext};
        const REASONS: [&str; 2] = ["certificate has expired", "certificate is not yet valid"];
        match &self.error {
            Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }) => true,
            other => Refusal::of(other).is_some_and(|refusal| REASONS.contains(&refusal.reason)),
        }
    }

    fn is_expired_node_pem(&self) -> bool {
        use CertificateError::ExpiredContext;
        matches!(self.error, Error::InvalidCertificate(ExpiredContext { .. }))
            && self.certificate.ends_with(NODE_PEM)
    }

    const fn is_unknown_issuer(&self) -> bool {
        use CertificateError::UnknownIssuer;
        matches!(self.error, Error::InvalidCertificate(UnknownIssuer))
    }

    /// Puts the rejection into words. `when` is a clause that follows the certificate's name.
    fn problem(&self, when: &str, remedy: Option<Remedy<'a>>) -> Problem<'a> {
        let text = format!(
            "{}{when} is refused by nodes that trust {}: {}",
            self.certificate.display(),
            self.ca.display(),
            self.reason()
        );
        Problem { text, remedy }
    }

    fn reason(&self) -> String {
        if let Some(refusal) = Refusal::of(&self.error) {
            return refusal.to_string();
        }
        let Error::InvalidCertificate(error) = &self.error else {
            return self.error.to_string();
        };
        match error {
            CertificateError::UnknownIssuer => "no CA in that file has signed it".to_owned(),
            CertificateError::ExpiredContext { .. } => "it has expired".to_owned(),
            CertificateError::NotValidYetContext { .. } => "it is not valid yet".to_owned(),
            other => other.to_string(),
        }
    }
}

impl Remedy<'_> {
    fn text(&self, root: &Path) -> String {
        let update = cluster_command("update", root);
        let quoted = |file: &Path| quote_path(&root.join(file));
        let distribute = format!(
            "run `{update}` without other options, follow its steps, and go on as in {GUIDE}"
        );
        match self {
            Self::KeepOldCa { old, new } => format!(
                "The nodes must trust the old CA too, until each has a certificate of the new one. Put it back with `cat {} >> {}`, {distribute}",
                quoted(old),
                quoted(new)
            ),
            Self::DistributeNewCa => {
                format!("Every host must first trust the new CA: {distribute}")
            }
            Self::AddCa { file } => format!(
                "Add the certificate's CA to {}. If that was an earlier CA of Hearth, `{update} --renew-certificates` signs the \
                 certificates with the present one; see {GUIDE}",
                quoted(file)
            ),
            Self::ReplaceCertificate { hostname } => format!(
                "Replace the certificate by one that names its host, and is for servers and clients: `nsctl certs node {hostname} --dir {}` \
                 makes one, and its key",
                quoted(Path::new(ADMIN))
            ),
        }
    }
}
