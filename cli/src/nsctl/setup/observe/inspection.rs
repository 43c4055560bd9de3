//! A host that has answered: its state for the planner, and its change for people and for `change.yml`.

use std::path::Path;

use hearth_cli::MemberStatus;
use serde_json::{Value as Json, json};

use crate::nsctl::floating;
use crate::nsctl::health_status::is_ready;
use crate::nsctl::setup::observe::comparison::{hmac_problem, pending, running};
use crate::nsctl::setup::observe::facts::{Facts, Wanted, digest};
use crate::nsctl::setup::observe::views::{View, Views};
use crate::nsctl::setup::plan::actions::{Action, Keepalived, Observed, Process, Standing};
use crate::nsctl::setup::render::contents::{ACCESS, CLUSTER_KEY, read_bytes};
use crate::nsctl::setup::render::keepalived::{KEEPALIVED, digest_in};
use crate::nsctl::setup::spec::cluster_file::SETTINGS;
use crate::nsctl::setup::spec::host::Node;

pub(crate) struct Host<'a> {
    pub(crate) wanted: Wanted,
    pub(crate) facts: Facts,
    pub(crate) views: &'a Views,
}

pub(crate) fn standing(view: &View, member: Option<&MemberStatus>) -> Standing {
    match member {
        None => Standing::NoMember,
        Some(it) if !is_ready(it) => Standing::Unready,
        Some(it) if it.voter && !view.may_stop(it) => Standing::Needed,
        Some(_) => Standing::Spare,
    }
}

impl Host<'_> {
    pub(crate) const fn node(&self) -> &Node {
        &self.wanted.target.node
    }

    pub(crate) fn member(&self) -> Option<&MemberStatus> {
        self.views.best()?.member(self.node())
    }

    pub(crate) fn is_installed(&self) -> bool {
        self.wanted.is_installed(&self.facts)
    }

    /// Returns true if no node of this cluster has run there, or its data is gone.
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_installed() || self.wanted.data_dir().is_some() && !self.facts.has_data
    }

    /// Returns true if it joins the cluster, and has never passed its check.
    pub(crate) fn is_new(&self) -> bool {
        let is_unchecked = self.facts.is_unchecked && !self.is_sound();
        self.wanted.settings.get("join").is_some() && (self.is_empty() || is_unchecked)
    }

    /// Returns true if its node serves with the settings on its disk, so that an interrupted change has turned out well.
    fn is_sound(&self) -> bool {
        let own = |view: &View| {
            let member = view.member(self.node()).filter(|it| is_ready(it))?;
            let answers = self.node().is_learner || view.is_of(member);
            running(member).filter(|_| answers && hmac_problem(&view.status, member).is_none())
        };
        let running = self.views.all.iter().find_map(own);
        running.is_some_and(|it| it.started == it.on_disk)
    }

    /// Returns true if its node will have an HMAC key.
    pub(crate) fn has_key(&self) -> bool {
        self.facts.unit_has_key || self.wanted.target.has_hmac_key
    }

    pub(crate) const fn lacks_keepalived(&self) -> bool {
        let found = &self.facts.keepalived;
        self.wanted.keepalived.is_some() && !found.service.is_loaded && !found.is_foreign()
    }

    /// Says who cannot connect to it, and whether that keeps a new node from working. An existing learner does not.
    pub(crate) fn unreachable(&self, hosts: &[Self]) -> Option<(String, bool)> {
        let node = self.node();
        let mut is_first = self.is_empty() && self.facts.unreached_by_admin.is_some();
        let needs = |one: &Self, other: &Self| {
            one.is_empty() && (other.is_empty() || !other.node().is_learner)
        };
        let (name, own) = (&node.name, self.facts.unreached_by_admin.iter());
        let mut all =
            Vec::from_iter(own.map(|it| format!("this machine at {}: {it}", node.address())));
        for other in hosts {
            if let Some(error) = other.facts.unreached.get(name) {
                let (from, addr) = (&other.node().name, node.peer_addr());
                all.push(format!("{from} at {addr}: {error}"));
                is_first |= needs(self, other) || needs(other, self);
            }
        }
        let (all, needs) = (all.join("; nor from "), node.network_needs());
        let text = format!("{name} cannot be reached from {all}. {needs}");
        (!all.is_empty()).then_some((text, is_first))
    }

    /// Names the files that would be replaced, and that neither `apply` nor this directory has put there.
    pub(crate) fn own_files(&self, out: &Path) -> Option<String> {
        let (facts, dir) = (&self.facts, out.join(&self.node().name));
        let is_adopted = !self.is_installed() && (facts.has_data || facts.service.pid > 0);
        let is_unknown = |name: &str, there: Option<&String>, wanted: &String| {
            let here = read_bytes(&dir.join(name)).map(|it| digest(&it));
            let mut known = facts.applied_files.iter().chain(&here).chain([wanted]);
            there.is_some_and(|there| known.all(|it| it != there))
        };
        let files = self.wanted.files.iter();
        let files = files.filter(|(name, it)| is_unknown(name, facts.files.get(*name), it));
        let mut files = Vec::from_iter(files.map(|it| it.0.as_str()));
        let found = &facts.keepalived;
        let there = found.digest.as_ref().filter(|_| !found.is_foreign());
        let wanted = self.wanted.keepalived.as_deref().map(digest);
        if wanted.is_some_and(|it| is_unknown(KEEPALIVED, there, &it)) {
            files.push(KEEPALIVED);
        }
        let (name, files) = (&self.node().name, files.join(", "));
        (!files.is_empty() && (is_adopted || facts.last_run.is_some())).then(|| {
            format!("{name} has its own {files} in /etc. To keep what was written there, put it into this directory first")
        })
    }

    pub(crate) fn observe(&self, has_program: bool) -> Observed {
        let (wanted, facts, service) = (&self.wanted, &self.facts, &self.facts.service);
        let uncopied = wanted.uncopied(facts);
        let may_differ = facts.is_unfinished || uncopied.iter().any(|it| it == SETTINGS);
        let mut pending = match self.member().filter(|it| it.reachable).and_then(running) {
            Some(running) => pending(&running, &wanted.settings.sources().digests()),
            None => Vec::from_iter(may_differ.then(|| "its settings".to_owned())),
        };
        let is_stale = facts.runs_other_program && (has_program || facts.is_unfinished);
        pending
            .extend((is_stale || facts.new_program().is_some()).then(|| "the program".to_owned()));
        let standing = self.views.best().map(|it| standing(it, self.member()));
        Observed {
            process: match service.is_active {
                true if self.is_installed() => Process::Running,
                false if service.pid > 0 => Process::Waiting,
                _ => Process::Absent,
            },
            uncopied,
            pending,
            is_unfinished: facts.is_unfinished || facts.is_unchecked || !service.is_enabled,
            keepalived: self.keepalived(),
            standing: standing.unwrap_or(Standing::NoMember),
            has_address: facts.has_address,
        }
    }

    fn keepalived(&self) -> Keepalived {
        let found = &self.facts.keepalived;
        let Some(file) = &self.wanted.keepalived else {
            return found.on_or_off();
        };
        let text = String::from_utf8_lossy(file);
        let is_copied = found.digest == Some(digest(file));
        let has_address = found.address.as_deref() == self.wanted.floating_address();
        let in_use = self.member().and_then(floating::file_digest);
        let is_read = in_use.is_none_or(|it| it == digest_in(&text).unwrap_or_default());
        match found.service.is_active && found.service.is_enabled {
            _ if found.is_foreign() && !is_copied => Keepalived::Unmanaged,
            true if is_copied && is_read => Keepalived::Current,
            true if has_address => Keepalived::Outdated,
            _ => found.on_or_off(),
        }
    }

    pub(crate) fn lines(&self, found: &Observed, needs: impl Fn(Action) -> bool) -> Vec<String> {
        let (facts, service, new) = (&self.facts, &self.facts.service, self.facts.new_program());
        let programs = new.into_iter().chain(&facts.installed);
        let versions = Vec::from_iter(programs.map(|it| &*it.version));
        let (files, pending) = (found.uncopied.join(", "), found.pending.join(", "));
        let restarts = needs(Action::Start) || needs(Action::Restart);
        let floats = needs(Action::StartKeepalived) || needs(Action::ReloadKeepalived);
        let is_unchecked = needs(Action::Copy) && (facts.is_unfinished || facts.is_unchecked);
        let all = [
            (new.is_some(), &*versions.join(" in place of ")),
            (restarts && facts.has_earlier_unit, "a new hearthd.service"),
            (!files.is_empty(), &format!("a copy of {files}")),
            (needs(Action::Restart), &format!("a restart for {pending}")),
            (needs(Action::Start) && service.pid > 0, "a restart"),
            (needs(Action::Start) && service.pid == 0, "a start"),
            (needs(Action::Await), "to find its cluster"),
            (is_unchecked, "the check after its last change"),
            (!service.is_enabled && !restarts, "its service enabled"),
            (self.lacks_keepalived(), "keepalived installed"),
            (floats, "keepalived to run its file"),
            (needs(Action::StopKeepalived), "keepalived stopped"),
        ];
        let mut all = Vec::from_iter(all.iter().filter(|it| it.0).map(|it| it.1));
        all.extend(all.is_empty().then_some("no change"));
        let mut lines = vec![format!("{}: needs {}", self.node().name, all.join("; "))];
        if new.is_some_and(|it| !it.is_package) && service.is_of_package {
            lines.push("  warning: this replaces a file of the Debian package, whose next upgrade replaces it again".to_owned());
        }
        if found.keepalived == Keepalived::Unmanaged {
            lines.push("  warning: /etc/keepalived/keepalived.conf has more than Hearth's lines, so keepalived is left as it is".to_owned());
        }
        lines
    }

    /// Returns `hearth_change`, which `change.yml` describes.
    pub(crate) fn change(
        &self,
        found: &Observed,
        needs: impl Fn(Action) -> bool,
        hosts: &[Self],
    ) -> Json {
        let (facts, service, files) = (&self.facts, &self.facts.service, &found.uncopied);
        let restarts = needs(Action::Start) || needs(Action::Restart);
        // A node that is in trouble before the change cannot show that the change is sound, unless it is restarted.
        let view = self.views.best();
        let serves = found.standing >= Standing::Spare && view.and_then(View::surplus).is_some();
        let is_for_tls = |it: &String| ![SETTINGS, ACCESS, CLUSTER_KEY].contains(&it.as_str());
        let surplus = view.map_or(0, View::probed_surplus);
        let mut gate = vec![format!("--could-fail={surplus}")];
        gate.extend((!restarts && files.iter().any(is_for_tls)).then(|| "--anew".to_owned()));
        gate.extend(self.is_new().then(|| "--joins".to_owned()));
        let suspect = ([self].into_iter().chain(hosts)).find_map(|it| it.unreachable(hosts));
        gate.extend(suspect.map(|it| format!("--suspect={}", it.0)));
        let had_settings =
            facts.files.contains_key(SETTINGS) && (self.is_installed() || service.pid > 0);
        let disturbs = !files.is_empty() || restarts && service.is_active;
        let keepalived = match needs(Action::StartKeepalived) || needs(Action::ReloadKeepalived) {
            true => self.wanted.keepalived.as_deref().map(digest),
            false => facts.keepalived.digest.clone(),
        };
        json!({
            "files": files,
            "digests": Vec::from_iter(self.wanted.files.values().chain(&keepalived)),
            "installs": facts.new_program().map(|it| if it.is_package { "package" } else { "file" }),
            "restarts": restarts,
            "lacks_keepalived": self.lacks_keepalived(),
            "tests_keepalived": self.wanted.keepalived.is_some() && ![Keepalived::Current, Keepalived::Unmanaged].contains(&found.keepalived),
            "reloads_keepalived": needs(Action::ReloadKeepalived),
            "new_addr": self.is_new().then(|| self.node().peer_addr()),
            "may_go_back": !self.is_new() && (facts.is_unfinished || had_settings && disturbs),
            "drops_backup": !files.is_empty() && self.is_sound(),
            "gate": (serves || self.is_new() || !needs(Action::Copy)).then_some(gate),
        })
    }
}
