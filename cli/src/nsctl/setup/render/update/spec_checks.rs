//! Refuses a spec with which no cluster could work, and warns of what the administrator probably did not mean.

use std::net::Ipv4Addr;

use hearth_admin::access::{Ask, Identity};
use hearth_settings::cluster::VOTER_COUNT_MAX;

use super::Renderer;
use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::setup::render::settings;
use crate::nsctl::setup::spec::choices::ClientTls;
use crate::nsctl::setup::spec::files::{ACCESS_TOML, ADMIN, CLUSTER_TOML, read_access_rules};
use crate::nsctl::setup::spec::floating::check_floating_address;
use crate::nsctl::setup::spec::permissions::readable_keys_warning;

impl Renderer<'_> {
    pub(super) fn check_spec(&mut self) -> Result<(), Failure> {
        settings::check_client_tls(self.spec, self.hosts)?;
        self.shared.keys()?;
        let voter_count = self.hosts.voters().count();
        if !(1..=VOTER_COUNT_MAX).contains(&voter_count) {
            return Err(failed(
                format!("{CLUSTER_TOML}: {voter_count} voters, expected 1 to {VOTER_COUNT_MAX}"),
                "list three or five hosts as [[voter]], and the others as [[learner]]",
            ));
        }
        check_floating_address(self.spec, &self.hosts.all).map_err(|mistake| {
            failed(format!("{CLUSTER_TOML}: {}", mistake.reason), mistake.hint)
        })?;

        self.warn_of_unused_interfaces();
        let warnings = &mut self.rendered.warnings;
        warnings.extend(readable_keys_warning(self.root, self.hosts));
        warnings.extend_from_slice(&self.hosts.warnings);
        self.check_access_rules()?;
        self.warn_of_unused_data_dir();
        self.warn_of_broadcasts_with_optional_tls();
        Ok(())
    }

    /// Returns a warning if the voters that stay are no majority, and so cannot admit or remove a node by themselves.
    pub(super) fn majority_warning(&self) -> Option<String> {
        let existing = self.hosts.with_settings();
        let staying = existing.filter(|(host, _)| !host.is_learner).count();
        let removed = self.hosts.removed.iter();
        let leaving = removed.filter(|host| !host.is_learner).count();
        if staying == 0 || staying > leaving {
            return None;
        }
        Some(format!(
            "only {staying} of {} voters stay. Unless the others were removed before, the steps work only while they still run; \
             if they are gone, see \"A majority is lost\" in docs/guides/lost-nodes.md",
            staying + leaving
        ))
    }

    fn warn_of_unused_interfaces(&mut self) {
        if self.spec.floating_address.is_none() && self.spec.floating_interface.is_some() {
            self.warn(format!(
                "{CLUSTER_TOML}: floating-interface has no effect without floating-address"
            ));
        }
        for host in &self.hosts.all {
            if host.interface.is_some() && self.spec.floating_address_of(host).is_none() {
                self.warn(format!(
                    "{CLUSTER_TOML}: the interface of {} has no effect, because no floating address moves there",
                    host.name
                ));
            }
        }
    }

    fn check_access_rules(&mut self) -> Result<(), Failure> {
        let rules = read_access_rules(&self.root.join(ADMIN).join(ACCESS_TOML))?;
        // The administrator's `nsctl`, on a machine that no rule names.
        let administrator = Identity {
            address: Some(Ipv4Addr::UNSPECIFIED.into()),
            has_key: false,
            has_cluster_key: true,
            certificate_names: [].into(),
        };
        let may = |ask| rules.decide(&administrator, ask).is_allowed;
        if !may(Ask::Read) || !may(Ask::Admin) {
            self.warn(format!(
                "{ACCESS_TOML} does not give read and admin to cluster-key, which may lock you out"
            ));
        }
        self.validation.set_rules(rules);
        Ok(())
    }

    /// A node on all addresses answers a broadcast with an IP address, for the sake of the plain clients in its other networks.
    fn warn_of_broadcasts_with_optional_tls(&mut self) {
        let is_affected = self.spec.settings.contains_key("host")
            && self.spec.client_tls == Some(ClientTls::Optional)
            && self.spec.floating_address.is_none()
            && self.hosts.all.iter().any(|host| host.ip().is_none());
        if is_affected {
            self.warn(
                "with host in [settings] and optional TLS, nodes answer broadcasts with addresses that their certificates do not \
                 cover. Programs that use TLS need PYRO_NS_HOST, until client-tls is \"required\"",
            );
        }
    }

    fn warn_of_unused_data_dir(&mut self) {
        let Some(data_dir) = &self.spec.data_dir else {
            return;
        };
        let is_used = self.hosts.with_settings().any(|(_, settings)| {
            let storage = settings.string("storage");
            storage.is_some_and(|storage| storage.contains(data_dir))
        });
        if !is_used {
            self.warn(format!(
                "data-dir {data_dir} applies only to new hosts: data is never moved"
            ));
        }
    }
}
