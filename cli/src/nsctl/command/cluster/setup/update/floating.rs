//! The part of `cluster update` that concerns the floating address.

use super::super::contents::read_bytes;
use super::super::directory::PUBLIC;
use super::super::document::Document;
use super::super::keepalived::{self, KEEPALIVED};
use super::super::node::Node;
use super::Work;
use crate::nsctl::failure::Failure;

impl Work<'_> {
    /// Brings a host's `keepalived.conf` in line with its new settings. Returns the files that change.
    pub(super) fn update_floating(
        &mut self,
        node: &Node,
        old: &Document,
        new: &Document,
    ) -> Result<Vec<&'static str>, Failure> {
        let (name, dir, mut files) = (&node.name, self.out.join(&node.name), Vec::new());
        if let Some(before) = old.string("floating-address")
            && new.string("floating-address") != Some(before)
            && !node.is_learner
        {
            self.warn(format!("programs that use the floating address {before} fail until they look for the name server again"));
        }
        let text = keepalived::text(self.plan, node, new, self.hosts.rank(node))?;
        let Some(text) = text else {
            if new.changed().contains(&"floating-address") {
                self.rollout.no_longer_floating.push(node.clone());
            }
            return Ok(files);
        };
        let before = read_bytes(&dir.join(KEEPALIVED)).unwrap_or_default();
        let lines = String::from_utf8_lossy(&before).into_owned();
        if !keepalived::is_current(&lines, &text) {
            if !before.is_empty() && keepalived::is_edited(&lines) {
                self.warn(format!("{name}/{KEEPALIVED} was edited, and is kept as {name}/{KEEPALIVED}.old; repeat your edits"));
                self.write(dir.join(format!("{KEEPALIVED}.old")), PUBLIC, before);
            }
            self.write(dir.join(KEEPALIVED), PUBLIC, text);
            files.push(KEEPALIVED);
        }
        if !files.is_empty() || old.get("floating-address").is_none() {
            self.rollout.floating.push(node.clone());
        }
        Ok(files)
    }
}
