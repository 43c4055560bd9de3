//! What a run must not do without a person's yes.

use std::fs;
use std::path::Path;

use hearth_cli::MemberStatus;

use crate::nsctl::failure::Failure;
use crate::nsctl::members::label;
use crate::nsctl::setup::observe::facts::digest;
use crate::nsctl::setup::observe::inspection::Host;
use crate::nsctl::setup::observe::record::CATCH_UP;
use crate::nsctl::setup::plan::apply::{Choices, Work};
use crate::nsctl::setup::spec::host::{Node, refused};

impl Work {
    pub(crate) fn ask_to_remove(&mut self, node: &Node, member: &MemberStatus, why: &str) {
        let (addr, label) = (member.peer_addr.clone().unwrap_or_default(), label(member));
        (self.lines).push(format!("{}: {why}, as node {}", node.name, member.id));
        (self.questions).push((addr, format!("Remove {label} from the cluster permanently")));
    }

    /// Returns true if the plan replaces something that this copy of the directory has never known.
    pub(crate) fn ask_to_replace(&mut self, out: &Path, hosts: &[Host<'_>]) -> bool {
        let advise = |behind| format!("{behind}. To keep that change, {CATCH_UP}");
        let behind = self.behind.iter().map(advise);
        let unknown = Vec::from_iter(behind.chain(hosts.iter().filter_map(|it| it.own_files(out))));
        let replaces = !unknown.is_empty() && !self.rollout.actions().is_empty();
        if replaces {
            let question = "Replace what this copy does not know, as listed above".to_owned();
            (self.questions).insert(0, (digest(unknown.concat().as_bytes()), question));
        }
        (self.lines).extend(unknown.iter().map(|it| format!("warning: {it}")));
        replaces
    }

    /// Returns false if `nsctl cluster apply` must ask first.
    pub(crate) fn is_agreed(&mut self, choices: &Choices) -> Result<bool, Failure> {
        let is_agreed = |key: &str| choices.agreed.iter().any(|it| it.eq_ignore_ascii_case(key));
        (self.questions).retain(|(key, _)| !choices.yes && !is_agreed(key));
        let Some((_, question)) = self.questions.first() else {
            return Ok(true);
        };
        let Some(file) = &choices.questions else {
            let lines = self.lines.join("\n");
            let reason = format!("no host was changed:\n{lines}\n{question}?");
            let hint = "to agree to a removal, put the peer address into hearth_may_remove. If this copy lacks something that the hosts \
                        have, bring it up to date; hearth_yes would replace that";
            return Err(refused(reason, hint));
        };
        fs::write(file, serde_json::json!(self.questions).to_string())?;
        Ok(false)
    }
}
