//! The part of `cluster update` that concerns the floating address.

use crate::nsctl::failure::Failure;
use crate::nsctl::setup::plan::actions::Keepalived;
use crate::nsctl::setup::render::keepalived;
use crate::nsctl::setup::render::keepalived::KEEPALIVED;
use crate::nsctl::setup::render::keepalived::edits::Written;
use crate::nsctl::setup::render::transaction::PUBLIC;
use crate::nsctl::setup::render::update::Work;
use crate::nsctl::setup::spec::cluster_file::PLAN;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::host::Node;

/// The keys of `hearthd.toml` that `update` may change, and on which `keepalived.conf` depends.
const KEYS: [&str; 4] = ["floating-address", "floating-interface", "host", "http"];

impl Work<'_> {
    /// Puts a VRRP id that a person gave the voters' files into the plan, and warns of keys for VRRP that have no effect.
    pub(crate) fn update_vrrp(&mut self) -> Result<(), Failure> {
        let plan = self.plan;
        let has_keys = plan.vrrp_id.is_some() || !plan.vrrp_addresses().is_empty();
        if has_keys && plan.floating_address.is_none() {
            self.warn(format!(
                "{PLAN}: vrrp-id and vrrp-address have no effect without floating-address"
            ));
        }
        let Some((name, id)) = plan.edited_vrrp_ids.first() else {
            return Ok(());
        };
        if self.is_for_verify {
            self.warn(format!("{name}/{KEEPALIVED} has an edited virtual_router_id, which `nsctl cluster update` moves to {PLAN}"));
            return Ok(());
        }
        keepalived::check_ids(plan)?;
        let why = format!("from {name}/{KEEPALIVED}");
        self.add_to_plan("vrrp-id", i64::from(*id).into(), &why)
    }

    /// Brings a host's `keepalived.conf` in line with its new settings. Returns its name if it changes.
    pub(crate) fn update_floating(
        &mut self,
        node: &Node,
        old: &Document,
        new: &Document,
        found: &mut Keepalived,
    ) -> Result<Option<&'static str>, Failure> {
        if let Some(before) = old.string("floating-address")
            && new.string("floating-address") != Some(before)
            && !node.is_learner
        {
            self.warn(format!("programs that use the floating address {before} fail until they look for the name server again"));
        }
        let text = keepalived::text(self.plan, node, new, self.hosts.rank(node))?;
        let Some(text) = text else {
            if new.changed().contains(&"floating-address") {
                *found = Keepalived::Astray;
            }
            return Ok(None);
        };
        let has_new_settings = new.changed().iter().any(|it| KEYS.contains(it));
        let is_new = self.gives_way(node, &text, has_new_settings);
        if is_new {
            self.write(self.out.join(&node.name).join(KEEPALIVED), PUBLIC, text);
        }
        if is_new || old.get("floating-address").is_none() {
            *found = Keepalived::Off;
        }
        Ok(is_new.then_some(KEEPALIVED))
    }

    /// Returns true if a host's file is to be replaced by `text`. One with edits stays for as long as it fits the settings.
    fn gives_way(&mut self, node: &Node, text: &str, has_new_settings: bool) -> bool {
        let Some(before) = Written::read(self.out, node) else {
            return true;
        };
        if before.bytes == text.as_bytes() {
            return false;
        }
        let file = format!("{}/{KEEPALIVED}", node.name);
        // Whoever moved the file away on `verify`'s advice would lose the id.
        if self.is_for_verify && !self.plan.edited_vrrp_ids.is_empty() {
            return has_new_settings;
        }
        let fits = !has_new_settings && before.follows(self.plan, node, text);
        if !before.has_edits_beyond(text) {
            let may_stay = fits && self.is_for_verify && before.is_earlier();
            if may_stay {
                self.warn(format!("{KEEPALIVED} is that of an earlier release. It works, but `nsctl cluster update` writes a better one"));
            }
            return !may_stay;
        }
        if fits {
            self.warn(format!("{file} was edited, and stays as it is. To get the file that this release writes, move it away and run `nsctl cluster update`"));
        } else {
            self.warn(format!("{file} was edited, and is kept as {file}.old; repeat your edits, but set the id with vrrp-id in {PLAN}"));
            self.write(self.out.join(format!("{file}.old")), PUBLIC, before.bytes);
        }
        !fits
    }
}
