//! The changes in the administrator's own directory.

use super::{AdminChange, Renderer};
use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::setup::render::admin_files::{host_table, update_nsctl_toml};
use crate::nsctl::setup::spec::cluster_dir::AddedKey;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::files::{
    ADMIN, CLUSTER_TOML, NSCTL_TOML, OLD_NSCTL_TOML, SECRET_MODE,
};

impl Renderer<'_> {
    /// Appends the hosts to `cluster.toml` whose directories `init --add` has written.
    pub(super) fn list_new_hosts(&mut self) -> Result<(), Failure> {
        let mut tables = String::new();
        for host in self.hosts.all.iter().filter(|host| !host.is_listed) {
            tables += &host_table(host);
            self.report(
                CLUSTER_TOML,
                format!("{} added, from its directory", host.name),
            );
        }
        if tables.is_empty() {
            return Ok(());
        }
        let path = self.root.join(ADMIN).join(CLUSTER_TOML);
        let text = Document::read(&path)?.text() + &tables;
        // TOML forbids appending a table to a list that was written inline, as in `voter = [{…}]`.
        let document = Document::parse(&text).map_err(|_| {
            failed(
                format!("{CLUSTER_TOML}: cannot append a host"),
                "write each host as a table: [[voter]] or [[learner]]",
            )
        })?;
        self.rendered.edit(path, document.mode(), document.text());
        Ok(())
    }

    /// Adds a key at the top of `cluster.toml`, after any other change that the rendered cluster has for that file.
    pub(super) fn add_to_cluster_toml(&mut self, added: &AddedKey) -> Result<(), Failure> {
        let path = self.root.join(ADMIN).join(CLUSTER_TOML);
        let edits = &mut self.rendered.edits;
        let mut document = match edits.iter().position(|edit| edit.path == path) {
            Some(index) => {
                let earlier = edits.remove(index);
                Document::parse(&String::from_utf8_lossy(&earlier.content))?
            }
            None => Document::read(&path)?,
        };
        let AddedKey { key, value, reason } = added;
        document.set(key, value.clone());
        self.report(CLUSTER_TOML, format!("{key} = {value} added, {reason}"));
        self.rendered.edit(path, document.mode(), document.text());
        Ok(())
    }

    /// Updates `nsctl.toml`, and keeps its previous content as `nsctl.toml.old`.
    pub(super) fn update_nsctl_toml(&mut self) -> Result<(), Failure> {
        let admin = self.root.join(ADMIN);
        let mut config = Document::read(&admin.join(NSCTL_TOML))?;
        let old_text = config.text();
        update_nsctl_toml(&mut config, self.spec, self.hosts);
        let changes = config.changes();
        if changes.is_empty() {
            return Ok(());
        }
        for change in changes {
            self.report(NSCTL_TOML, change.to_string());
        }
        let rendered = &mut self.rendered;
        rendered.edit(admin.join(OLD_NSCTL_TOML), SECRET_MODE, old_text);
        rendered.edit(admin.join(NSCTL_TOML), config.mode(), config.text());
        Ok(())
    }

    fn report(&mut self, file: &'static str, description: String) {
        let change = AdminChange { file, description };
        self.rendered.admin_changes.push(change);
    }
}
