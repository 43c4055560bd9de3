//! Compares the facts of one host that Ansible has inspected with its rendered directory, for `cluster apply`.

use std::path::Path;

use hearth_cli::MemberStatus;

use super::comparison::{hmac_key_problem, pending_settings};
use super::facts::{HostFacts, KeepalivedFacts};
use super::founder::withholds_votes;
use super::state::{HostState, Keepalived, Membership, Process, RestartReason};
use super::views::{View, Views};
use crate::nsctl::setup::render::expected_files::{ExpectedFiles, digest};
use crate::nsctl::setup::render::host_dir::HostDir;
use crate::nsctl::setup::render::keepalived::digest::digest_in;
use crate::nsctl::setup::spec::files::{HEARTHD_TOML, KEEPALIVED_CONF, NODE_KEY_PEM, read_bytes};
use crate::nsctl::setup::spec::host::Host;

/// What one host should have, what it has, and what the cluster says about it.
pub(crate) struct Inspection<'a> {
    pub(crate) dir: &'a HostDir,
    pub(crate) expected: ExpectedFiles,
    pub(crate) facts: HostFacts,
    pub(crate) views: &'a Views,
}

impl Inspection<'_> {
    pub(crate) const fn host(&self) -> &Host {
        &self.dir.host
    }

    /// Returns its node as the cluster sees it, if that is a member and any voter answers.
    pub(crate) fn member(&self) -> Option<&MemberStatus> {
        self.views.best()?.member_on(self.host())
    }

    /// Returns true if the files in its `/etc/hearth` belong to this cluster.
    pub(crate) fn is_installed(&self) -> bool {
        self.is_of_this_cluster(&self.facts)
    }

    /// Returns true if `facts`, which may be another host's, show a cluster key of this cluster or this host's private key.
    ///
    /// The CA would prove nothing, because several clusters may share that of their site.
    pub(super) fn is_of_this_cluster(&self, facts: &HostFacts) -> bool {
        let own_key = self.expected.digests.get(NODE_KEY_PEM);
        let has_own_key = own_key.is_some() && own_key == facts.files.get(NODE_KEY_PEM);
        has_own_key || self.shares_cluster_key(&facts.keys)
    }

    /// Returns true if one of these digests is that of a key of this cluster.
    pub(crate) fn shares_cluster_key(&self, key_digests: &[String]) -> bool {
        let mut expected = self.expected.key_digests.iter();
        expected.any(|key| key_digests.contains(key))
    }

    /// Returns true if a node with the host's present cluster keys and a node with the new ones accept each other.
    pub(crate) fn has_compatible_keys(&self) -> bool {
        // A node uses the first key of its file, and accepts all.
        let accepts = |receiver: &[String], sender: &[String]| {
            sender.first().is_none_or(|key| receiver.contains(key))
        };
        let present = &self.facts.keys;
        let new = &self.expected.key_digests;
        accepts(new, present) && accepts(present, new)
    }

    /// Returns true if its node is meant to have a data directory, and that is empty.
    pub(crate) fn lacks_data(&self) -> bool {
        self.dir.data_dir().is_some() && !self.facts.has_data
    }

    /// Returns its member if that is down and the host has lost its data. Such a node can only return as a new member.
    pub(crate) fn member_without_data(&self) -> Option<&MemberStatus> {
        let member = self.member()?;
        (self.lacks_data() && !member.reachable).then_some(member)
    }

    /// Returns true if it has a name server's process or data, whichever cluster that belongs to.
    pub(crate) const fn has_any_server(&self) -> bool {
        self.facts.has_data || self.facts.service.has_process()
    }

    /// Returns true if its node starts from nothing: no node of this cluster has run there, or its data is gone.
    pub(crate) fn is_blank(&self) -> bool {
        !self.is_installed() || self.lacks_data()
    }

    /// Returns true if its node is to join the cluster, and has never passed its check. If it fails, it is stopped.
    pub(crate) fn is_joining(&self) -> bool {
        let is_unchecked = self.facts.is_unchecked && !self.serves_with_its_files();
        self.dir.joins() && (self.is_blank() || is_unchecked)
    }

    /// Returns true if its node serves with the settings on its disk. An interrupted change has then turned out well.
    pub(crate) fn serves_with_its_files(&self) -> bool {
        for view in &self.views.all {
            // For a voter, take only its own view, which also shows that it answers the administrator.
            if let Some(member) = view.member_on(self.host())
                && (self.host().is_learner || view.is_from(member))
                && member.reachable
                && member.ready
                && hmac_key_problem(&view.status, member).is_none()
                && let Some(running) = &member.settings
            {
                return running.started == running.on_disk;
            }
        }
        false
    }

    /// Returns true if its node will have an HMAC key, from its settings or from its unit.
    pub(crate) fn will_have_hmac_key(&self) -> bool {
        self.facts.unit_has_key || self.dir.has_hmac_key()
    }

    /// Returns true if the package of keepalived must be installed.
    pub(crate) const fn lacks_keepalived(&self) -> bool {
        let keepalived = &self.facts.keepalived;
        self.dir.has_keepalived && !keepalived.service.is_loaded && !keepalived.has_foreign_conf()
    }

    /// Returns the names of the files that `apply` would replace although a person has put them there.
    ///
    /// These are the files whose content is neither in the host's record of applied files, nor in its directory in `root`.
    pub(crate) fn hand_edited_files(&self, root: &Path) -> Vec<&str> {
        let facts = &self.facts;
        // A host that release 0.6.0 has set up has no record, so nothing is known about its files.
        let is_adopted_server = !self.is_installed() && self.has_any_server();
        if facts.last_run.is_none() && !is_adopted_server {
            return Vec::new();
        }
        let is_hand_edited = |name: &str, on_host: &String, expected: &String| {
            let in_directory = read_bytes(&root.join(&self.host().name).join(name));
            on_host != expected
                && !facts.applied_files.contains(on_host)
                && !in_directory.is_ok_and(|content| digest(&content) == *on_host)
        };
        let mut names = Vec::new();
        for (name, expected) in &self.expected.digests {
            if let Some(on_host) = facts.files.get(name)
                && is_hand_edited(name, on_host, expected)
            {
                names.push(name.as_str());
            }
        }
        if !facts.keepalived.has_foreign_conf()
            && let Some(on_host) = &facts.keepalived.digest
            && let Some(expected) = self.expected.keepalived_digest()
            && is_hand_edited(KEEPALIVED_CONF, on_host, &expected)
        {
            names.push(KEEPALIVED_CONF);
        }
        names
    }

    /// Returns the state for the planner. `has_program` is true if `--program` was given.
    pub(super) fn state(&self, has_program: bool) -> HostState {
        let facts = &self.facts;
        let outdated_files = self.outdated_files();
        let membership = match self.views.best() {
            Some(view) => membership(view, self.member()),
            None => Membership::NotMember,
        };
        HostState {
            process: self.process(),
            restart_reasons: self.restart_reasons(&outdated_files, has_program),
            outdated_files,
            needs_recheck: facts.was_interrupted || facts.is_unchecked || !facts.service.is_enabled,
            keepalived: self.keepalived(),
            membership,
            holds_floating_address: facts.has_address,
            ..HostState::up_to_date(self.dir)
        }
    }

    fn process(&self) -> Process {
        let service = &self.facts.service;
        // A running server with other files, such as a single server that becomes a founder, is started like a new node.
        if service.is_active && self.is_installed() {
            Process::Running
        } else if !service.is_active && service.has_process() {
            Process::Starting
        } else {
            Process::NotRunning
        }
    }

    /// Returns the names of the files that the host lacks, or has with another content, owner or mode.
    fn outdated_files(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (name, expected) in &self.expected.digests {
            let has_content = self.facts.files.get(name) == Some(expected);
            if !has_content || self.facts.files_with_wrong_access.contains(name) {
                names.push(name.clone());
            }
        }
        names
    }

    fn withholds_votes(&self) -> bool {
        let both = self.views.best().zip(self.member());
        both.is_some_and(|(view, member)| withholds_votes(&view.status, member))
    }

    fn restart_reasons(&self, outdated_files: &[String], has_program: bool) -> Vec<RestartReason> {
        let facts = &self.facts;
        let mut reasons = Vec::new();
        let reachable_member = self.member().filter(|member| member.reachable);
        if let Some(running) = reachable_member.and_then(|member| member.settings.as_ref()) {
            let wanted = self.dir.settings.sources().digests();
            let keys = pending_settings(running, &wanted, self.withholds_votes());
            reasons.extend(keys.into_iter().map(RestartReason::Setting));
        } else if facts.was_interrupted || outdated_files.iter().any(|name| name == HEARTHD_TOML) {
            reasons.push(RestartReason::UnknownSettings);
        }
        // If something else has replaced the program, restart for it only on request. An interrupted run counts as a request.
        let runs_replaced_program =
            facts.runs_other_program && (has_program || facts.was_interrupted);
        if runs_replaced_program || facts.program_to_install().is_some() {
            reasons.push(RestartReason::Program);
        }
        reasons
    }

    fn keepalived(&self) -> Keepalived {
        let found = &self.facts.keepalived;
        let Some(conf) = &self.expected.keepalived_conf else {
            return off_or_misconfigured(found);
        };
        let has_file = found.digest == self.expected.keepalived_digest();
        if found.has_foreign_conf() && !has_file {
            return Keepalived::Unmanaged;
        }
        if !found.service.is_active || !found.service.is_enabled {
            return off_or_misconfigured(found);
        }
        // The node reports the digest that keepalived's checks send, which shows whether keepalived has loaded the file.
        let text = String::from_utf8_lossy(conf);
        let loaded = self
            .member()
            .and_then(|member| Some(&member.floating.as_ref()?.file));
        let has_loaded = loaded.is_none_or(|loaded| loaded == digest_in(&text).unwrap_or_default());
        if has_file && has_loaded {
            Keepalived::Current
        } else if found.address.as_deref() == self.dir.floating_address() {
            Keepalived::Outdated
        } else {
            off_or_misconfigured(found)
        }
    }
}

/// Returns how much the cluster in `view` depends on a node. `member` is `None` if the cluster does not know the node.
pub(super) fn membership(view: &View, member: Option<&MemberStatus>) -> Membership {
    let Some(member) = member else {
        return Membership::NotMember;
    };
    if !member.reachable || !member.ready {
        Membership::NotReady
    } else if member.voter && !view.health.may_stop.contains(&member.id) {
        Membership::Essential
    } else {
        Membership::Redundant
    }
}

/// Classifies a keepalived that does not do what it should, by whether it runs any file of Hearth now or after a boot.
pub(super) const fn off_or_misconfigured(found: &KeepalivedFacts) -> Keepalived {
    if found.address.is_some() && (found.service.is_active || found.service.is_enabled) {
        Keepalived::Misconfigured
    } else {
        Keepalived::Off
    }
}
