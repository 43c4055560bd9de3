//! The changes that concern the floating address: `keepalived.conf`, and the VRRP id in `cluster.toml`.

use super::Renderer;
use crate::nsctl::failure::Failure;
use crate::nsctl::setup::render::keepalived::edits::ExistingConf;
use crate::nsctl::setup::spec::cluster_dir::AddedKey;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::files::{CLUSTER_TOML, KEEPALIVED_CONF, PUBLIC_MODE};
use crate::nsctl::setup::spec::host::Host;

/// The keys of `hearthd.toml` on which `keepalived.conf` depends.
const CONF_KEYS: [&str; 4] = ["floating-address", "floating-interface", "host", "http"];

impl Renderer<'_> {
    /// Moves a VRRP id that a person has written into the voters' files to `cluster.toml`, and warns of unused keys for VRRP.
    pub(super) fn adopt_edited_vrrp_id(&mut self) -> Result<(), Failure> {
        let has_vrrp_keys = self.spec.vrrp_id.is_some() || !self.spec.vrrp_addresses().is_empty();
        if has_vrrp_keys && self.spec.floating_address.is_none() {
            self.warn(format!(
                "{CLUSTER_TOML}: vrrp-id and vrrp-address have no effect without floating-address"
            ));
        }
        let Some(edited) = self.keepalived.edited_ids.first() else {
            return Ok(());
        };
        let file = format!("{}/{KEEPALIVED_CONF}", edited.host_name);
        if self.is_for_verify {
            self.warn(format!(
                "{file} has an edited virtual_router_id, which `nsctl cluster update` moves to {CLUSTER_TOML}"
            ));
            return Ok(());
        }
        self.keepalived.check_edited_ids()?;
        self.add_to_cluster_toml(&AddedKey {
            key: "vrrp-id",
            value: i64::from(edited.id).into(),
            reason: format!("from {file}"),
        })
    }

    /// Brings a host's `keepalived.conf` in line with its `new` settings. Returns true if the file changes.
    pub(super) fn update_keepalived_conf(
        &mut self,
        host: &Host,
        old: &Document,
        new: &Document,
    ) -> Result<bool, Failure> {
        if let Some(old_address) = old.string("floating-address")
            && new.string("floating-address") != Some(old_address)
            && !host.is_learner
        {
            self.warn(format!(
                "programs that use the floating address {old_address} fail until they look for the name server again"
            ));
        }
        let voter_index = self.hosts.voter_index(host);
        let Some(text) = self.keepalived.render(host, new, voter_index)? else {
            return Ok(false);
        };
        let has_new_settings = CONF_KEYS.iter().any(|key| new.has_changed(key));
        if let Some(existing) = ExistingConf::read(self.root, host)
            && self.keeps_conf(host, existing, &text, has_new_settings)
        {
            return Ok(false);
        }
        let path = self.root.join(&host.name).join(KEEPALIVED_CONF);
        self.rendered.edit(path, PUBLIC_MODE, text);
        Ok(true)
    }

    /// Decides whether a host keeps its `existing` file in place of `text`, and backs up edits that would otherwise be lost.
    ///
    /// An edited file stays for as long as it works with the host's settings and with the other voters.
    fn keeps_conf(
        &mut self,
        host: &Host,
        existing: ExistingConf,
        text: &str,
        has_new_settings: bool,
    ) -> bool {
        if existing.bytes == text.as_bytes() {
            return true;
        }
        // Let `verify` give no advice while the VRRP id is only in these files. Moving one away would lose the id.
        if self.is_for_verify && !self.keepalived.edited_ids.is_empty() {
            return !has_new_settings;
        }
        let unicast_lines = self.keepalived.unicast_lines(host);
        let still_works = !has_new_settings && existing.has_same_vrrp(text, &unicast_lines);

        if !existing.has_edits_missing_from(text) {
            let is_accepted = still_works && self.is_for_verify && existing.is_of_release_0_5();
            if is_accepted {
                self.warn(format!(
                    "{KEEPALIVED_CONF} is that of an earlier release. It works, but `nsctl cluster update` writes a better one"
                ));
            }
            return is_accepted;
        }

        let file = format!("{}/{KEEPALIVED_CONF}", host.name);
        if still_works {
            self.warn(format!(
                "{file} was edited, and stays as it is. To get the file that this release writes, move it away and run `nsctl cluster update`"
            ));
        } else {
            self.warn(format!(
                "{file} was edited, and is kept as {file}.old; repeat your edits, but set the id with vrrp-id in {CLUSTER_TOML}"
            ));
            let backup = self.root.join(format!("{file}.old"));
            self.rendered.edit(backup, PUBLIC_MODE, existing.bytes);
        }
        still_works
    }
}
