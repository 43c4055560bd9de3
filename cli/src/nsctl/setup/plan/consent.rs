//! What a run of `apply` must not do unless a person has agreed.

use std::path::Path;

use hearth_cli::MemberStatus;
use serde::{Deserialize, Serialize};

use crate::nsctl::members::label;
use crate::nsctl::setup::observe::record::PULL_HINT;
use crate::nsctl::setup::observe::survey::Survey;
use crate::nsctl::setup::render::expected_files::digest;

/// A question that needs a yes.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Question {
    /// Identifies what exactly is agreed to. The hosts are inspected again after the answer, and a yes counts only for the same key.
    pub(crate) key: String,
    /// The question, without its question mark.
    pub(crate) text: String,
}

impl Question {
    /// The run would overwrite something that this copy of the cluster's directory has never known.
    pub(super) fn replacement(unknown_changes: &[String]) -> Self {
        Self {
            key: digest(unknown_changes.concat().as_bytes()),
            text: "Replace what this copy does not know, as listed above".to_owned(),
        }
    }

    /// The run would remove a member. The key is its peer address, which a site's own Ansible can list in `hearth_may_remove`.
    pub(super) fn removal(member: &MemberStatus) -> Self {
        Self {
            key: member.peer_addr.clone().unwrap_or_default(),
            text: format!("Remove {} from the cluster permanently", label(member)),
        }
    }

    /// Returns true if its key is one of the `agreed` ones.
    pub(crate) fn is_agreed(&self, agreed: &[String]) -> bool {
        agreed.iter().any(|key| key.eq_ignore_ascii_case(&self.key))
    }
}

/// Describes what the hosts have that the directory in `root` has never known: a run from another copy, or edits on a host.
pub(super) fn unknown_changes(root: &Path, survey: &Survey<'_>) -> Vec<String> {
    let mut sentences = Vec::new();
    if let Some(behind) = &survey.behind_warning {
        sentences.push(format!("{behind}. To keep that change, {PULL_HINT}"));
    }
    for inspection in &survey.inspections {
        let files = inspection.hand_edited_files(root);
        if !files.is_empty() {
            sentences.push(format!(
                "{} has its own {} in /etc. To keep what was written there, put it into this directory first",
                inspection.host().name,
                files.join(", ")
            ));
        }
    }
    sentences
}
