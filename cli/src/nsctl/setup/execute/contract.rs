//! The data that passes between `nsctl` and the playbook in `deploy/ansible`. `observe/facts.rs` has that of `host_facts.py`.
//!
//! 1. `nsctl cluster apply` starts the playbook with [`InventoryVariables`] and [`RunVariables`].
//! 2. The playbook inspects the hosts, and sends a [`PlanRequest`] to `nsctl cluster playbook-step`, which answers with a
//!    [`PlanResponse`]. That process leaves a [`PlanReport`] for `nsctl cluster apply`.
//! 3. The playbook carries the plan out, and sends the other kinds of [`Request`] on the way.
//!
//! A key that `nsctl` does not know is an error, and `contract_test.rs` compares the keys here with those in the playbook.
//!
//! `nsctl cluster apply` writes the playbook anew for each run. But a site's own Ansible may still run the one that the last
//! release has written, so keep the keys that it uses. Where such a key is hard to understand, the field has a better name.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::nsctl::setup::observe::task_results::TaskResults;
use crate::nsctl::setup::plan::consent::Question;

/// The variables in `inventory.yml` that are the same for all hosts.
#[derive(Default, Serialize)]
pub(super) struct InventoryVariables {
    /// The path of this `nsctl`.
    pub(super) hearth_nsctl: String,
    /// The path of the `hearthd` beside it, for hosts that have none.
    pub(super) hearth_own_program: Option<String>,
}

/// The variables of one run. A site that runs the playbook from its own Ansible may set those that `apply.yml` lists.
#[derive(Default, Serialize)]
pub(super) struct RunVariables {
    /// The path of the cluster's directory.
    pub(super) hearth_dir: String,
    /// The path that `--program` names.
    pub(super) hearth_program: Option<String>,
    /// The keys of the questions that the person has answered with yes.
    pub(super) hearth_agreed: Vec<String>,
    /// The path of the file for the [`PlanReport`].
    pub(super) hearth_report_file: String,
    /// The `lines_digest` of the plan that the person has seen before answering.
    pub(super) hearth_shown_digest: Option<String>,
    pub(super) hearth_yes: bool,
    pub(super) hearth_rejoin: bool,
    pub(super) hearth_renew_certificates: bool,
    /// The seconds that a node has to return after a change.
    pub(super) hearth_timeout: u64,
}

/// The standard input of `nsctl cluster playbook-step`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    Plan(PlanRequest),
    Members(MembersRequest),
    Withdraw(WithdrawRequest),
}

/// Asks for the plan. Unless it is a dry run or has open questions, that also writes the cluster's directory.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PlanRequest {
    /// The results of inspecting each host, by its name. A host that `--limit` leaves out is missing.
    #[serde(rename = "visits")]
    pub(crate) results: BTreeMap<String, TaskResults>,
    pub(crate) is_dry: bool,
    /// True if `--program` was given.
    pub(crate) has_program: bool,
    /// The keys of the questions whose answer is yes.
    #[serde(rename = "agreed")]
    pub(crate) agreed_keys: Vec<String>,
    /// True if the answer to all questions is yes.
    pub(crate) yes: bool,
    /// The file for the [`PlanReport`]. It is `None` if a site's own Ansible runs the playbook, and nobody can be asked.
    pub(crate) report_file: Option<PathBuf>,
    /// The `lines_digest` of the plan that the person has seen before answering.
    pub(crate) shown_digest: Option<String>,
    pub(crate) rejoin: bool,
    pub(crate) renew_certificates: bool,
}

/// The answer to a [`PlanRequest`]. The playbook has it as the variable `hearth_plan`.
#[derive(Default, Serialize)]
pub(crate) struct PlanResponse {
    pub(super) groups: Groups,
    /// The change of each host in `hearth_locked`, by its name.
    pub(super) changes: BTreeMap<String, HostChange>,
    /// The peer addresses of the members that have lost their data. They are removed before their hosts start.
    #[serde(rename = "lost")]
    pub(super) members_without_data: Vec<String>,
    /// The peer addresses of the members that were taken out of `cluster.toml`. They are removed after the new hosts have started.
    #[serde(rename = "left")]
    pub(super) removed_members: Vec<String>,
    /// The sentence that says that this copy is behind, if it is. `cluster wait --behind` gets it.
    #[serde(rename = "behind")]
    pub(super) behind_warning: Option<String>,
    /// True if the hosts keep a backup of each replaced file, because it may have something that this copy has never known.
    pub(super) keeps_replaced: bool,
    /// The line of this run for the hosts' records. Without it, the playbook changes nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) run: Option<String>,
    /// The name that this run writes into the hosts' locks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) holder: Option<String>,
    /// The plan as a person reads it.
    pub(crate) lines: Vec<String>,
}

/// The inventory groups, each with the names of its hosts in their order, and each but the first named after its `Action`.
///
/// A play of `apply.yml` works on one of these, or on the inventory's group of all hosts, `hearth_nodes`.
#[derive(Default, Serialize)]
pub(super) struct Groups {
    /// The hosts that the run locks, and on which it records itself.
    #[serde(rename = "hearth_locked")]
    pub(super) locked: Vec<String>,
    #[serde(rename = "hearth_copy")]
    pub(super) copy: Vec<String>,
    #[serde(rename = "hearth_start")]
    pub(super) start: Vec<String>,
    #[serde(rename = "hearth_repair")]
    pub(super) repair: Vec<String>,
    #[serde(rename = "hearth_retire")]
    pub(super) disable_service: Vec<String>,
    #[serde(rename = "hearth_floating")]
    pub(super) start_keepalived: Vec<String>,
    #[serde(rename = "hearth_restart")]
    pub(super) restart: Vec<String>,
    #[serde(rename = "hearth_no_longer_floating")]
    pub(super) stop_keepalived: Vec<String>,
}

/// What the playbook does on one host. It has this as the variable `hearth_change`.
#[derive(Default, Serialize)]
pub(super) struct HostChange {
    /// The names of the files to copy into `/etc/hearth`.
    pub(super) files: Vec<String>,
    /// The digests of all files that the host has afterwards, for its record of applied files.
    pub(super) digests: Vec<String>,
    pub(super) installs: Option<ProgramKind>,
    /// True if the node is started or restarted.
    #[serde(rename = "restarts")]
    pub(super) starts_or_restarts: bool,
    /// True if the package of keepalived must be installed.
    pub(super) lacks_keepalived: bool,
    /// True if keepalived must accept the new `keepalived.conf` before any node is changed.
    pub(super) tests_keepalived: bool,
    /// True if keepalived gets that file directly after the node's restart.
    pub(super) reloads_keepalived: bool,
    /// The peer address of a node that joins the cluster. If that fails, the node is stopped, because it has no earlier files.
    pub(super) new_addr: Option<String>,
    /// True if the host's files are backed up before the change, and put back if the node does not return.
    #[serde(rename = "may_go_back")]
    pub(super) can_roll_back: bool,
    /// True if the backup of an interrupted run is replaced. That run's change has turned out well, so no failure may undo it.
    pub(super) drops_backup: bool,
    /// The options of `nsctl cluster wait` after the change. With `None`, the playbook does not wait.
    pub(super) gate: Option<Vec<String>>,
}

/// The form in which a host gets `hearthd`.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ProgramKind {
    File,
    Package,
}

/// What `cluster playbook-step` tells `cluster apply`, through a file, because Ansible runs between the two.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PlanReport {
    /// The questions that are still open. If there are any, the playbook has changed nothing.
    pub(crate) questions: Vec<Question>,
    /// The digest of the plan's lines, by which the run after the answers avoids printing the same lines again.
    pub(crate) lines_digest: String,
    /// What the final check needs to know, and cannot learn from the nodes.
    pub(crate) left_undone: LeftUndone,
}

/// What a plan has knowingly left undone.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeftUndone {
    /// The floating address, if keepalived stays off because another machine has it. The hosts see such a machine by ARP. The
    /// nodes only try TCP, and so miss one whose firewall drops connections.
    pub(super) taken_address: Option<String>,
    /// The names of the hosts that were left out, by `--limit` or because they are switched off.
    pub(super) left_out: Vec<String>,
}

/// Asks to remove members, and to wait until the new voters have their votes.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MembersRequest {
    /// The peer addresses of the members to remove.
    pub(crate) remove: Vec<String>,
    /// The longest wait for the votes.
    pub(crate) seconds: u64,
}

/// The answer to a [`MembersRequest`].
#[derive(Serialize)]
pub(crate) struct MembersResponse {
    /// The ids of the members that were removed.
    pub(super) removed: Vec<u64>,
}

/// Asks to prepare the cluster for the stop of a new node that has failed its check.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WithdrawRequest {
    pub(super) peer_addr: String,
    /// The peer addresses of all new nodes that have failed, including this one.
    pub(super) failed_addrs: Vec<String>,
}

/// The answer to a [`WithdrawRequest`].
#[derive(Default, Serialize)]
pub(crate) struct WithdrawResponse {
    /// True if the node may be stopped.
    pub(super) stops: bool,
    /// What the node is in the cluster now, as the end of a sentence that begins with "It".
    pub(super) text: String,
}
