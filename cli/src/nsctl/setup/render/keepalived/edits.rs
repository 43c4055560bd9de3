//! Detects what a person has changed in a `keepalived.conf`. Release 0.5.0 promised to keep such edits, and editing the file
//! was its only way to set the VRRP id.

use std::net::IpAddr;
use std::path::Path;

use super::digest::{code_lines, digest_in, is_unedited};
use crate::nsctl::setup::spec::cluster_file::ClusterSpec;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::files::{HEARTHD_TOML, KEEPALIVED_CONF, read_bytes};
use crate::nsctl::setup::spec::host::Host;
use crate::nsctl::setup::spec::hosts::Hosts;

const ID_KEYWORD: &str = "virtual_router_id";

/// A VRRP id that a person has written into a host's file.
pub(crate) struct EditedId {
    pub(crate) host_name: String,
    pub(crate) id: u8,
}

/// The file that a host's directory has now.
pub(crate) struct ExistingConf {
    pub(crate) bytes: Vec<u8>,
    text: String,
}

impl ExistingConf {
    /// Returns `None` if the file is missing or empty.
    pub(crate) fn read(root: &Path, host: &Host) -> Option<Self> {
        let bytes = read_bytes(&root.join(&host.name).join(KEEPALIVED_CONF)).ok()?;
        if bytes.is_empty() {
            return None;
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        Some(Self { bytes, text })
    }

    pub(crate) fn is_of_release_0_5(&self) -> bool {
        digest_in(&self.text).is_none()
    }

    /// Returns true if writing `new` in its place would lose something that a person has written.
    pub(crate) fn has_edits_missing_from(&self, new: &str) -> bool {
        let kept_id = vrrp_id_in(&self.text).filter(|id| vrrp_id_in(new) == Some(*id));
        let Some(kept_id) = kept_id else {
            return !is_unedited(&self.text);
        };
        // `new` has the same id, so an edit of the id alone is not lost. To see if it is the only edit, try each original id.
        let id_line = |id: u8| format!("{ID_KEYWORD} {id}\n");
        let with_id = |id: u8| self.text.replacen(&id_line(kept_id), &id_line(id), 1);
        !(1..=u8::MAX).any(|id| is_unedited(&with_id(id)))
    }

    /// Returns true if the file has the VRRP id of `new`, and the same `unicast_lines`, so that it works with the other voters.
    pub(crate) fn has_same_vrrp(&self, new: &str, unicast_lines: &str) -> bool {
        let has_word = |word: &str| {
            let mut words = code_lines(&self.text).flat_map(str::split_whitespace);
            words.any(|other| other == word)
        };
        let has_same_id = vrrp_id_in(&self.text).is_none_or(|id| vrrp_id_in(new) == Some(id));
        let has_same_peers = if unicast_lines.is_empty() {
            // Release 0.5.0 had no key for unicast, so accept it in a file of that release, where a person has added it.
            self.is_of_release_0_5() || !has_word("unicast_peer")
        } else {
            unicast_lines.split_whitespace().all(has_word)
        };
        has_same_id && has_same_peers
    }
}

/// Returns the ids that a person has written into the voters' files. With `vrrp-id` in `cluster.toml`, these do not count.
pub(super) fn edited_ids(root: &Path, spec: &ClusterSpec, hosts: &Hosts) -> Vec<EditedId> {
    if spec.vrrp_id.is_some() || spec.floating_address.is_none() {
        return Vec::new();
    }
    let has_file = |host: &Host| ExistingConf::read(root, host).is_some();
    // If all voters are being replaced, the id is still in the directories of the old ones.
    let sources: Vec<&Host> = if hosts.voters().any(has_file) {
        hosts.voters().collect()
    } else {
        hosts.removed.iter().collect()
    };
    sources
        .into_iter()
        .filter_map(|host| edited_id(root, host))
        .collect()
}

fn edited_id(root: &Path, host: &Host) -> Option<EditedId> {
    let file = ExistingConf::read(root, host)?;
    // Compare with the default for the address in the host's own settings, because `cluster.toml` may have another by now.
    let settings = Document::read(&root.join(&host.name).join(HEARTHD_TOML)).ok()?;
    let address = settings.string("floating-address")?.parse().ok()?;
    let id = vrrp_id_in(&file.text)?;
    if id == default_vrrp_id(address) || is_unedited(&file.text) {
        return None;
    }
    Some(EditedId {
        host_name: host.name.clone(),
        id,
    })
}

/// Returns a VRRP id from 1 to 255. It differs for any two addresses that are less than 255 apart.
pub(super) fn default_vrrp_id(address: IpAddr) -> u8 {
    let number = match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    };
    u8::try_from(number % 255 + 1).unwrap_or(u8::MAX)
}

/// Returns the id of Hearth's VRRP instance, which may be one of several in a merged file.
fn vrrp_id_in(text: &str) -> Option<u8> {
    let start = code_lines(text).position(|line| line.starts_with("vrrp_instance hearth_"));
    let mut lines = code_lines(text).skip(start.unwrap_or_default());
    let value = lines.find_map(|line| line.strip_prefix(ID_KEYWORD))?;
    let digits = value.trim().split(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse().ok().filter(|id| *id > 0)
}
