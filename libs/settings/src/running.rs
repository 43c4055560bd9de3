//! What a running node tells of its settings, so that `nsctl cluster verify` can compare it with the node's directory.
//!
//! Values travel as digests, because some are secrets. Nodes and `nsctl` of different releases compare them, so the same value
//! must keep its digest.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::SystemTime;

use hearth_admin::proof::{KEY_COUNT_MAX, fingerprint};
use hearth_text::{Secrets, TextFile};
use hearth_tls::{Certificate, Roots};
use serde::{Deserialize, Serialize};

use super::sources::{Origin, Sources};
use super::table::*;

/// Digests by the names of their settings.
pub type Digests = BTreeMap<String, String>;

/// The settings of a running node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Running {
    /// The settings that its file had at the start. `None` if it has no file.
    pub started: Option<Digests>,
    /// The settings that the file has now. `None` if that cannot be read, or has mistakes.
    pub on_disk: Option<Digests>,
    /// The option or variable of each setting that has another value than in the file.
    pub overridden: BTreeMap<String, String>,
    /// The certificates and tokens in use, by the settings that name their files. `applied` is no digest, but the line that
    /// the last `nsctl cluster apply` has left beside the file of settings. `locked` has the remaining seconds and the holder of
    /// that run's lock.
    pub contents: Digests,
}

/// Returns true for a setting that matters only until a node and its cluster have found each other, so that a change needs no
/// restart.
pub fn is_for_first_start(name: &str) -> bool {
    [
        &INITIAL_CLUSTER.row,
        &JOIN.row,
        &EXPECTED_VOTERS.row,
        &LEARNER.row,
        &NODE_ID.row,
    ]
    .iter()
    .any(|row| row.name == name)
}

impl Sources {
    /// Returns the settings of the file, as they are written there.
    pub fn digests(&self) -> Digests {
        let digest = |(name, text): (&&str, &String)| {
            ((*name).to_owned(), fingerprint(text.as_bytes(), name))
        };
        self.in_file.iter().map(digest).collect()
    }

    /// Returns [`Running::overridden`].
    pub fn overridden(&self) -> BTreeMap<String, String> {
        let stronger = TABLE.iter().filter_map(|&setting| {
            let (name, given) = (setting.row().name, self.text(setting)?);
            let is_stronger = !matches!(given.origin, Origin::File(..)) && name != CONFIG.row.name;
            (is_stronger && self.in_file.get(name) != Some(&given.text))
                .then(|| (name.to_owned(), given.origin.to_string()))
        });
        stronger.collect()
    }

    /// Returns the settings that name a file which the node reads, each with that path as it is written.
    pub fn named_files(&self) -> Vec<(&'static str, &str)> {
        let is_read = |it: &&&dyn AnySetting| matches!(it.row().reload, Some(Reload::Contents));
        let file_of = |setting: &&dyn AnySetting| {
            let name = setting.row().name;
            let (_, path) = setting.path_in(self.in_file.get(name)?)?;
            Some((name, path))
        };
        TABLE.iter().filter(is_read).filter_map(file_of).collect()
    }
}

/// Returns what [`Running::contents`] has for a setting that names `file`. `None` for other settings, and if the file cannot
/// be read.
pub fn digest_of_file(name: &str, file: &Path) -> Option<String> {
    if [TLS_CERT.row.name, PEER_TLS_CERT.row.name].contains(&name) {
        Some(digest_of_certificates(
            Certificate::read(file).ok()?.get(..1)?,
        ))
    } else if [TLS_CLIENT_CA.row.name, PEER_TLS_CA.row.name].contains(&name) {
        Some(digest_of_certificates(
            &Roots::read(file).ok()?.certificates(),
        ))
    } else if name == HTTP_TOKEN_FILE.row.name {
        let (bytes, _) = TextFile::new(file, Secrets::FILE_LEN_MAX)
            .read_bytes()
            .ok()?;
        Some(digest_of_all(
            Secrets::parse(&bytes, KEY_COUNT_MAX).ok()?.into_all(),
        ))
    } else {
        None
    }
}

/// Returns a digest of the keys, names and lifetimes of certificates, whatever their order.
pub fn digest_of_certificates(certificates: &[Certificate]) -> String {
    digest_of_all(certificates.iter().map(|it| {
        let times = [it.not_before, it.not_after].map(|time| {
            let since = time.duration_since(SystemTime::UNIX_EPOCH);
            since.unwrap_or_default().as_secs().to_be_bytes()
        });
        [
            &times.concat(),
            &it.public_key,
            it.names.join("\n").as_bytes(),
        ]
        .concat()
    }))
}

/// Returns a digest of a set.
pub fn digest_of_all(items: impl IntoIterator<Item = Vec<u8>>) -> String {
    let each: BTreeSet<String> = items
        .into_iter()
        .map(|it| fingerprint(&it, "item"))
        .collect();
    fingerprint(String::from_iter(each).as_bytes(), "set")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_report_is_understood_and_digests_stay() {
        let stored: Running = toml::from_str(include_str!("../tests/running.toml")).unwrap();
        let text = "# a remark\r\njoin = ['a', 'b']\r\nautoclean='30'";
        assert_eq!(
            stored.started,
            Some(Sources::of_another_host("f", text).digests())
        );
        let certificate =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../tls/tests/data/self_signed.pem");
        assert_eq!(
            stored.contents.get("tls-cert"),
            digest_of_file("tls-cert", &certificate).as_ref()
        );
    }
}
