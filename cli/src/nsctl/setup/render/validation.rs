//! Checks what a host is to get with the code of `hearthd`, as far as that needs no host.

use std::path::Path;

use hearth_cli::tls::{Identity, Roots, TlsError};
use hearth_settings::Sources;

use crate::nsctl::failure::Failure;
use crate::nsctl::setup::execute::host_commands::{Target, file_name};
use crate::nsctl::setup::render::contents::{ACCESS, CA, CLUSTER_KEY};
use crate::nsctl::setup::render::settings::unwritable_log;
use crate::nsctl::setup::spec::cluster_file::PLAN;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::host::{ADMIN, Node, failed};

/// What was found in the settings of some hosts.
#[derive(Default)]
pub(crate) struct Checked {
    mistakes: ByText,
    warnings: ByText,
}

/// Texts, each with the hosts that it is about.
#[derive(Default)]
struct ByText(Vec<(String, Vec<String>)>);

impl ByText {
    fn add(&mut self, node: &Node, text: String) {
        match self.0.iter_mut().find(|(known, _)| *known == text) {
            Some((_, hosts)) if hosts.contains(&node.name) => {}
            Some((_, hosts)) => hosts.push(node.name.clone()),
            None => self.0.push((text, vec![node.name.clone()])),
        }
    }

    fn lines(self) -> Vec<String> {
        let line = |(text, hosts): (String, Vec<String>)| format!("{}: {text}", hosts.join(", "));
        self.0.into_iter().map(line).collect()
    }
}

impl Checked {
    /// Checks a node's `new` settings. It keeps the warnings of `hearthd` that the `old` ones do not cause.
    pub(crate) fn add_settings(&mut self, target: &Target, old: Option<&Document>, new: &Document) {
        if let Some(text) = unwritable_log(new, &[]).filter(|_| target.fits_package) {
            self.warnings.add(&target.node, text);
        }
        let (node, old, new) = (&target.node, old.map(checked), checked(new));
        for (key, file) in new.named_files() {
            if Path::new(file).is_relative() && !target.copies(file) {
                let text = format!(
                    "the steps do not copy {file} ({key}), which is not a file directly in the directory; the node needs it on its host"
                );
                self.warnings.add(node, text);
            }
        }
        new.mistakes
            .into_iter()
            .for_each(|it| self.mistakes.add(node, it));
        let is_new = |it: &String| old.as_ref().is_some_and(|old| !old.notices.contains(it));
        for notice in new.notices.into_iter().filter(is_new) {
            self.warnings.add(node, notice);
        }
    }

    /// Checks the files that a node's settings name in its directory. Others may be on its host alone.
    pub(crate) fn add_files(&mut self, out: &Path, node: &Node, settings: &Document) {
        let path = |key: &str| {
            let name = file_name(settings.string(key)?)?;
            // The directory is about to get these from the administrator's.
            let is_shared = [ACCESS, CA, CLUSTER_KEY].contains(&name);
            let dir = if is_shared { ADMIN } else { &node.name };
            Some(out.join(dir).join(name)).filter(|it| it.is_file())
        };
        for (mode, certificate, key, authorities) in [
            ("tls", "tls-cert", "tls-key", "tls-client-ca"),
            ("peer-tls", "peer-tls-cert", "peer-tls-key", "peer-tls-ca"),
        ] {
            if settings.string(mode) == Some("off") {
                continue;
            }
            if let Some(Err(error)) = path(authorities).map(|it| Roots::read(&it)) {
                self.mistakes.add(node, format!("{authorities}: {error}"));
            }
            let (Some(file), Some(key)) = (path(certificate), path(key)) else {
                continue;
            };
            match Identity::read(&file, Some(&key), None) {
                Ok(_) | Err(TlsError::NoPassword { .. }) => {}
                Err(error) => self.mistakes.add(node, format!("{certificate}: {error}")),
            }
        }
    }

    /// Returns the warnings.
    ///
    /// # Errors
    /// [`Failure::Explained`] with every mistake.
    pub(crate) fn finish(self) -> Result<Vec<String>, Failure> {
        match self.mistakes.lines().join("\n  ") {
            mistakes if mistakes.is_empty() => Ok(self.warnings.lines()),
            mistakes => Err(failed(
                format!("hearthd would not start with these settings:\n  {mistakes}"),
                &format!(
                    "correct them in {ADMIN}/{PLAN}, or in the host's own directory; nothing was written"
                ),
            )),
        }
    }
}

fn checked(settings: &Document) -> Sources {
    let mut sources = settings.sources();
    sources.check_without_host();
    sources
}
