//! Tells what a person has changed in a `keepalived.conf`. Release 0.5.0 promised to keep such edits, and had no other
//! place for the VRRP id.

use std::path::Path;

use crate::nsctl::setup::render::contents::read_bytes;
use crate::nsctl::setup::render::keepalived::{
    HEADER, KEEPALIVED, default_id, digest, digest_in, lines_of, unicast_lines,
};
use crate::nsctl::setup::spec::cluster_file::{Plan, SETTINGS};
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::host::Node;
use crate::nsctl::setup::spec::hosts::Hosts;

/// The beginning of the last line in the files of release 0.5.0. The digest of the lines above it follows.
const SEAL: &str = "# nsctl keeps your edits until the settings behind this file change: ";

const ID: &str = "virtual_router_id";

/// The file in a host's directory.
pub(crate) struct Written {
    pub(crate) bytes: Vec<u8>,
    text: String,
}

impl Written {
    /// Returns `None` if the file is missing or empty.
    pub(crate) fn read(out: &Path, node: &Node) -> Option<Self> {
        let path = out.join(&node.name).join(KEEPALIVED);
        let bytes = read_bytes(&path).ok()?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        (!bytes.is_empty()).then_some(Self { bytes, text })
    }

    /// Returns true for a file of release 0.5.0.
    pub(crate) fn is_earlier(&self) -> bool {
        digest_in(&self.text).is_none()
    }

    /// Returns true if writing `new` in its place would lose something that a person wrote.
    pub(crate) fn has_edits_beyond(&self, new: &str) -> bool {
        let Some(id) = id_in(&self.text).filter(|it| id_in(new) == Some(*it)) else {
            return !is_untouched(&self.text);
        };
        let line = |id: u8| format!("{ID} {id}\n");
        !(1..=u8::MAX).any(|it| is_untouched(&self.text.replacen(&line(id), &line(it), 1)))
    }

    /// Returns true if the file has the id of `new`, and the addresses for unicast that the plan names.
    pub(crate) fn follows(&self, plan: &Plan, node: &Node, new: &str) -> bool {
        let has = |word: &str| {
            lines_of(&self.text).any(|line| line.split_whitespace().any(|it| it == word))
        };
        let unicast = unicast_lines(plan, node);
        id_in(&self.text).is_none_or(|it| id_in(new) == Some(it))
            && unicast.split_whitespace().all(has)
            // Release 0.5.0 had no key for unicast, so its files may have that by hand.
            && (!unicast.is_empty() || self.is_earlier() || !has("unicast_peer"))
    }
}

/// Returns each host in whose file a person has changed the VRRP id, with that id. The plan's own id overrides these.
pub(crate) fn edited_ids(out: &Path, plan: &Plan, hosts: &Hosts) -> Vec<(String, u8)> {
    if plan.vrrp_id.is_some() || plan.floating_address.is_none() {
        return Vec::new();
    }
    let with_file = |node: &Node| Some((node.name.clone(), Written::read(out, node)?));
    let mut files = Vec::from_iter(hosts.voters().filter_map(with_file));
    if files.is_empty() {
        files.extend(hosts.removed.iter().filter_map(with_file));
    }
    let edited = |(name, file): (String, Written)| {
        // The plan may have another address by now.
        let settings = Document::read(&out.join(&name).join(SETTINGS)).ok()?;
        let address = settings.string("floating-address")?.parse().ok()?;
        let id = id_in(&file.text).filter(|it| *it != default_id(address))?;
        (!is_untouched(&file.text)).then_some((name, id))
    };
    files.into_iter().filter_map(edited).collect()
}

/// Returns the id of Hearth's instance, which may be one of several in a merged file.
fn id_in(text: &str) -> Option<u8> {
    let lines = lines_of(text);
    let is_own = |line: &str| line.starts_with("vrrp_instance hearth_");
    let start = lines.clone().position(is_own).unwrap_or_default();
    let value = lines.skip(start).find_map(|it| it.strip_prefix(ID))?;
    let digits = value.trim().split(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse().ok().filter(|it| *it > 0)
}

/// Returns true if the file is as this release or an earlier one wrote it.
fn is_untouched(text: &str) -> bool {
    match (digest_in(text), text.split_once(SEAL)) {
        (Some(own), _) => own == digest(&text.replace(&format!("{HEADER}{own}"), HEADER)),
        (None, Some((lines, seal))) => seal.trim_end() == digest(lines),
        (None, None) => false,
    }
}
