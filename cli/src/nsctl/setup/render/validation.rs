//! Validates rendered settings with the code of `hearthd`, as far as that is possible away from the host.

use std::path::{Path, PathBuf};

use hearth_admin::access::{Access, Entrances};
use hearth_cli::tls::{Identity, Roots, TlsError};
use hearth_settings::Sources;
use hearth_settings::protection::Protection;
use hearth_settings::table::{HTTP, HTTP_TOKEN_FILE, KEY, TLS, TLS_CLIENT_CA};

use super::host_dir::HostDir;
use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::files::{
    ACCESS_TOML, ADMIN, CA_PEM, CLUSTER_KEY, CLUSTER_TOML, sibling_name,
};
use crate::nsctl::setup::spec::host::Host;
use crate::nsctl::setup::spec::service_paths::unwritable_log;

/// The keys of `hearthd.toml` that configure TLS on one port.
struct TlsKeys {
    mode: &'static str,
    certificate: &'static str,
    private_key: &'static str,
    ca: &'static str,
}

const TLS_KEYS: [TlsKeys; 2] = [
    TlsKeys {
        mode: "tls",
        certificate: "tls-cert",
        private_key: "tls-key",
        ca: "tls-client-ca",
    },
    TlsKeys {
        mode: "peer-tls",
        certificate: "peer-tls-cert",
        private_key: "peer-tls-key",
        ca: "peer-tls-ca",
    },
];

/// Collects the errors and warnings about the settings of all hosts, so that one run reports them all.
#[derive(Default)]
pub(super) struct Validation {
    errors: Messages,
    warnings: Messages,
    /// The administrator's access rules, of which each host gets a copy.
    rules: Access,
}

impl Validation {
    /// Sets the rules with which the settings of each host are compared.
    pub(super) fn set_rules(&mut self, rules: Access) {
        self.rules = rules;
    }

    /// Checks a host's settings. Of the warnings of `hearthd`, it keeps those that the host's `old` settings did not cause.
    pub(super) fn check_settings(&mut self, dir: &HostDir, old: Option<&Document>) {
        let host = &dir.host;
        if dir.can_run_as_service()
            && let Some(text) = unwritable_log(&dir.settings, &[])
        {
            self.warnings.add(host, text);
        }
        let new = check_as_hearthd(&dir.settings);
        for (key, file) in new.named_files() {
            let is_copied = |name| dir.node_files.iter().any(|copied| copied == name);
            if Path::new(file).is_relative() && !sibling_name(file).is_some_and(is_copied) {
                let text = format!(
                    "the steps do not copy {file} ({key}), which is not a file directly in the directory; the node needs it on its host"
                );
                self.warnings.add(host, text);
            }
        }
        if dir.settings.string("access").and_then(sibling_name) == Some(ACCESS_TOML) {
            self.check_rules(host, &new);
        }
        for mistake in new.mistakes {
            self.errors.add(host, mistake);
        }
        let Some(old) = old.map(check_as_hearthd) else {
            return;
        };
        for notice in new.notices {
            if !old.notices.contains(&notice) {
                self.warnings.add(host, notice);
            }
        }
    }

    /// Checks that the access rules have their effect on a host with these settings.
    fn check_rules(&mut self, host: &Host, settings: &Sources) {
        let mut entrances = Entrances::default();
        entrances.has_hmac_key = settings.given(&KEY).is_some_and(|key| !key.is_empty());
        entrances.is_hmac_key_off = settings.protections_off().contains(&Protection::HmacKey);
        entrances.has_token = settings.is_given(&HTTP) && settings.is_given(&HTTP_TOKEN_FILE);
        entrances.has_client_ca =
            settings.file(&TLS_CLIENT_CA).is_some() && settings.given(&TLS) != Some(None);
        let mistakes = self.rules.mistakes_on(&entrances);
        // The unit of the service may give the node a key that no directory shows.
        entrances.has_hmac_key = !entrances.is_hmac_key_off;
        let certain = self.rules.mistakes_on(&entrances);
        for mistake in mistakes {
            if certain.contains(&mistake) {
                self.errors.add(host, format!("{ACCESS_TOML}: {mistake}"));
            } else {
                let text = format!(
                    "unless its service has PYRO_HMAC_KEY, hearthd refuses {ACCESS_TOML}: {mistake}"
                );
                self.warnings.add(host, text);
            }
        }
    }

    /// Checks the certificates and keys that a host's settings name in its directory. Others may exist only on the host.
    pub(super) fn check_tls_files(&mut self, root: &Path, dir: &HostDir) {
        for keys in TLS_KEYS {
            if dir.settings.string(keys.mode) == Some("off") {
                continue;
            }
            if let Some(ca) = local_file(root, dir, keys.ca)
                && let Err(error) = Roots::read(&ca)
            {
                self.errors.add(&dir.host, format!("{}: {error}", keys.ca));
            }
            if let Some(certificate) = local_file(root, dir, keys.certificate)
                && let Some(private_key) = local_file(root, dir, keys.private_key)
                && let Err(error) = Identity::read(&certificate, Some(&private_key), None)
                // The password of an encrypted key may exist only on the host.
                && !matches!(error, TlsError::NoPassword { .. })
            {
                let text = format!("{}: {error}", keys.certificate);
                self.errors.add(&dir.host, text);
            }
        }
    }

    /// Returns the warnings, or fails with all errors.
    pub(super) fn finish(&self) -> Result<Vec<String>, Failure> {
        let errors = self.errors.lines();
        if errors.is_empty() {
            return Ok(self.warnings.lines());
        }
        Err(failed(
            format!(
                "hearthd would not start with these settings:\n  {}",
                errors.join("\n  ")
            ),
            &format!(
                "correct them in {ADMIN}/{CLUSTER_TOML}, or in the host's own directory; nothing was written"
            ),
        ))
    }
}

fn check_as_hearthd(settings: &Document) -> Sources {
    let mut sources = settings.sources();
    sources.check_without_host();
    sources
}

/// Returns the path of the file that a setting names, if the cluster's directory has it.
fn local_file(root: &Path, dir: &HostDir, key: &str) -> Option<PathBuf> {
    let name = sibling_name(dir.settings.string(key)?)?;
    // Read a shared file from the administrator's directory, because the host's copy is about to be replaced by that.
    let is_shared = [ACCESS_TOML, CA_PEM, CLUSTER_KEY].contains(&name);
    let owner = if is_shared { ADMIN } else { &dir.host.name };
    let path = root.join(owner).join(name);
    path.is_file().then_some(path)
}

/// Messages about hosts. A text that is the same for several hosts is printed once, after all their names.
#[derive(Default)]
struct Messages {
    all: Vec<Message>,
}

struct Message {
    text: String,
    host_names: Vec<String>,
}

impl Messages {
    fn add(&mut self, host: &Host, text: String) {
        let Some(known) = self.all.iter_mut().find(|known| known.text == text) else {
            let host_names = vec![host.name.clone()];
            self.all.push(Message { text, host_names });
            return;
        };
        if !known.host_names.contains(&host.name) {
            known.host_names.push(host.name.clone());
        }
    }

    fn lines(&self) -> Vec<String> {
        self.all
            .iter()
            .map(|message| format!("{}: {}", message.host_names.join(", "), message.text))
            .collect()
    }
}
