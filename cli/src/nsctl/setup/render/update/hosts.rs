//! The changes in one host's directory.

use std::time::SystemTime;

use hearth_text::Secrets;

use super::Renderer;
use crate::nsctl::certificates::{Authority, Pair};
use crate::nsctl::failure::Failure;
use crate::nsctl::setup::render::host_dir::{Change, HostDir};
use crate::nsctl::setup::render::new_dirs::{HostTemplate, shared_files};
use crate::nsctl::setup::render::settings::{self, Bootstrap};
use crate::nsctl::setup::render::transaction::check_free;
use crate::nsctl::setup::spec::choices::ClientTls;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::files::{
    ACCESS_TOML, ADMIN, CLUSTER_KEY, CLUSTER_TOML, HEARTHD_TOML, KEEPALIVED_CONF, NODE_PEM,
    PUBLIC_MODE, SECRET_MODE, read_bytes,
};
use crate::nsctl::setup::spec::host::Host;

impl Renderer<'_> {
    /// Renders the directory of a host that `cluster.toml` lists, and that has none yet.
    pub(super) fn create_host(&mut self, host: &Host) -> Result<(), Failure> {
        let hint = "it lacks the hearthd.toml of this host: put that back, or move the directory away to get a new one";
        check_free(&self.root.join(&host.name), hint)?;
        let now = SystemTime::now();
        let template = HostTemplate {
            spec: self.spec,
            shared: self.shared,
            authority: &Authority::read(&Pair::of_authority(&self.root.join(ADMIN)), now)?,
            keepalived: &self.keepalived,
            now,
        };
        // The host always joins, even if it has taken the place of a `[[founder]]`.
        let force_join = true;
        let mut settings = settings::create(self.spec, host, Bootstrap::Join(Vec::new()))?;
        settings::update(&mut settings, self.spec, self.hosts, host, force_join);
        let new = template.render(host, self.hosts.voter_index(host), &settings)?;

        self.validation.check_settings(&new.dir, None);
        self.peer_tls
            .add(host, None, &settings, Some(&new.certificate));
        self.rendered.new_dirs.push(new.files);
        self.rendered.dirs.push(new.dir);
        Ok(())
    }

    /// Renders the changes in the directory of a host that has the settings `old`.
    pub(super) fn update_host(&mut self, host: &Host, old: &Document) -> Result<(), Failure> {
        let mut changes = self.copy_shared_files(host)?;

        let mut new = old.clone();
        settings::update(&mut new, self.spec, self.hosts, host, self.options.rejoin);
        changes.extend(new.changes().into_iter().map(Change::Setting));

        let has_new_conf = self.update_keepalived_conf(host, old, &new)?;
        if has_new_conf {
            changes.push(Change::File(KEEPALIVED_CONF));
        }
        let certificate = self.update_certificate(host)?;
        if certificate.is_some() {
            changes.push(Change::File(NODE_PEM));
        }

        self.warn_of_own_choices(host, old, &new);
        self.warn_of_membership(host, &new);
        // Compare the texts, because a new mark changes no value. `old` itself differs from the file after `use_service_paths`.
        if new.text() != old.text() || !old.changes().is_empty() {
            let path = self.root.join(&host.name).join(HEARTHD_TOML);
            self.rendered.edit(path, new.mode(), new.text());
        }

        let dir = HostDir::existing(self.root, host, &new, changes);
        self.validation.check_settings(&dir, Some(old));
        self.validation.check_tls_files(self.root, &dir);
        self.peer_tls
            .add(host, Some(old), &new, certificate.as_ref());
        self.rendered.dirs.push(dir);
        Ok(())
    }

    /// Gives the host's directory the administrator's key, CA and access rules. Returns those that have differed.
    fn copy_shared_files(&mut self, host: &Host) -> Result<Vec<Change>, Failure> {
        let mut changes = Vec::new();
        for file in shared_files(self.shared) {
            let path = self.root.join(&host.name).join(file.name);
            let old_content = read_bytes(&path).unwrap_or_default();
            if old_content == file.content {
                continue;
            }
            match file.name {
                CLUSTER_KEY => self.back_up_incompatible_key(old_content)?,
                ACCESS_TOML => self.back_up_newer_rules(host, old_content),
                _ => {}
            }
            self.rendered.edit(path, file.mode, file.content);
            changes.push(Change::File(file.name));
        }
        Ok(changes)
    }

    /// Warns, and keeps the old key file, if nodes with it and nodes with the new one would refuse each other.
    fn back_up_incompatible_key(&mut self, old_content: Vec<u8>) -> Result<(), Failure> {
        let Ok(old) = Secrets::parse(&old_content, usize::MAX) else {
            return Ok(());
        };
        let old_keys = old.listed;
        let new_keys = self.shared.keys()?;
        // A node uses the first key of its file, and accepts all.
        if old_keys.contains(&new_keys[0]) && new_keys.contains(&old_keys[0]) {
            return Ok(());
        }
        let backup = format!("{CLUSTER_KEY}.old");
        self.warn(
            "nodes with the previous cluster.key cannot talk to nodes with this one. To change the key of a running cluster \
             without an outage, use `nsctl cluster rotate-key`",
        );
        self.warn(format!("the previous key is kept as {ADMIN}/{backup}"));
        let path = self.root.join(ADMIN).join(backup);
        self.rendered.edit(path, SECRET_MODE, old_content);
        Ok(())
    }

    /// Warns, and keeps the host's access rules, if a person has edited them there and not in the administrator's directory.
    fn back_up_newer_rules(&mut self, host: &Host, old_content: Vec<u8>) {
        let name = &host.name;
        let modified = |dir: &str| {
            let metadata = self.root.join(dir).join(ACCESS_TOML).metadata().ok()?;
            metadata.modified().ok()
        };
        if modified(name) <= modified(ADMIN) {
            return;
        }
        let backup = format!("{ACCESS_TOML}.old");
        self.warn(format!(
            "{name}/{ACCESS_TOML} was newer than {ADMIN}/{ACCESS_TOML}, and is kept as {name}/{backup}"
        ));
        let path = self.root.join(name).join(backup);
        self.rendered.edit(path, PUBLIC_MODE, old_content);
    }

    /// Warns where the new settings do something else than the administrator may expect from `cluster.toml`.
    fn warn_of_own_choices(&mut self, host: &Host, old: &Document, new: &Document) {
        let tls_modes = [settings::client_tls(old), settings::client_tls(new)];
        if tls_modes.contains(&ClientTls::Off) && tls_modes.contains(&ClientTls::Required) {
            self.warn(
                "each restarted node refuses the clients that have not switched. To keep them served, first go to \
                 client-tls = \"optional\"",
            );
        }
        self.warn_unless_set_to(host, new, "access", ACCESS_TOML);
        self.warn_unless_set_to(host, new, "cluster-key-file", CLUSTER_KEY);
        match host.reads {
            Some(reads) if new.get("reads").is_some() => {
                self.warn_unless_set_to(host, new, "reads", &reads.to_string());
            }
            Some(_) => {}
            None => self.warn_if_kept(host, new, "reads"),
        }
        if self.spec.health_check.is_none() {
            self.warn_if_kept(host, new, "health-check");
        }
    }

    fn warn_unless_set_to(&mut self, host: &Host, settings: &Document, key: &str, expected: &str) {
        if settings.string(key) != Some(expected) {
            self.warn(format!(
                "{}/{HEARTHD_TOML} keeps your own choice in place of {key} = \"{expected}\"",
                host.name
            ));
        }
    }

    /// Warns that a host keeps its value of a key that `cluster.toml` lacks: deleting the key does not restore the default.
    fn warn_if_kept(&mut self, host: &Host, settings: &Document, key: &str) {
        if let Some(value) = settings.get(key)
            && !self.is_for_verify
        {
            self.warn(format!(
                "{CLUSTER_TOML} has no {key}, so {} keeps {key} = {value}. To change that, set it at the top of {CLUSTER_TOML}",
                host.name
            ));
        }
    }

    /// Warns of changes of a node's place in the cluster that its settings alone do not bring about.
    fn warn_of_membership(&mut self, host: &Host, new: &Document) {
        let name = &host.name;
        if new.has_changed("initial-cluster") && !self.is_known_to_exist {
            self.warn(
                "the founders now join a running cluster, and cannot form one. If it has never been started, run \
                 `nsctl cluster init` again, into a new directory",
            );
        }
        if new.has_changed("learner") && host.is_learner {
            self.warn(format!(
                "{name} keeps its vote until you remove it, and start it with an empty data directory"
            ));
        }
        if new.has_changed("learner") && !host.is_learner {
            self.warn(format!(
                "{name} gets its vote from `nsctl cluster promote`, unless it was recovered"
            ));
        }
        if self.options.rejoin && host.is_learner && new.get("storage").is_some() {
            self.warn(format!(
                "after a recovery or a restore, {name} must start with an empty data directory too"
            ));
        }
    }
}
