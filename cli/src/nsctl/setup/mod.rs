//! Sets a cluster up and changes it. The commands `cluster init`, `update`, `verify`, `wait`, `rotate-key` and `apply` are in
//! `command/cluster`, and are built from five stages. A stage uses only those above it.
//!
//! | stage | job | main types |
//! |---|---|---|
//! | [`spec`] | reads what the administrator wants: `cluster.toml`, and the directories beside it | `ClusterDir`, `Host` |
//! | [`render`] | computes and validates the files of each host, and writes them into the cluster's directory | `Draft`, `HostDir`, `Change` |
//! | [`observe`] | finds out what the hosts have, and what their nodes run | `HostState`, `Views`, `HostFacts` |
//! | [`plan`] | decides what to do on each host, in which order, and what to refuse or ask first | `Plan`, `Action`, `ApplyPlan` |
//! | [`execute`] | prints the plan as steps for a person, or lets Ansible carry it out | `ManualSteps`, `Playbook`, `PlanResponse` |
//!
//! The *cluster's directory* is the one that `cluster init --out` names, and `root` is its path. It has the administrator's
//! directory `admin`, and one directory for each host. A *host* is a machine in `cluster.toml`, its *node* is the `hearthd` that
//! runs there, and a *member* is a node that the running cluster knows.
//!
//! `cluster apply` runs as two processes. It starts the playbook in `deploy/ansible`, which inspects the hosts, and then calls
//! the hidden command `cluster playbook-step` for the plan, and `cluster wait` before and after each restart.
//!
//! # Adding a setting
//! A setting of `hearthd` needs no code here, because `[settings]` passes it on. A new key at the top of `cluster.toml` is a
//! field of `ClusterSpec`, and `render/settings.rs` turns it into lines of `hearthd.toml`. If it replaces a setting there, list
//! that in `spec/shared_settings.rs`. The later stages then copy the file and restart the node by themselves.
//!
//! # Adding a step
//! 1. Let `host_facts.py` and `HostFacts` report what the step depends on, and put it into `HostState` in `observe/inspection.rs`.
//! 2. Add an `Action` in `plan/actions.rs`, at its place in the order.
//! 3. Give it a command in `execute/manual_steps.rs`, a phrase in `execute/summary.rs`, and a group in `execute/contract.rs`.
//! 4. Add a play for that group to `apply.yml`.

/// Expands to the text of a file in the repository's folder `deploy`.
macro_rules! deploy_file {
    ($($path:literal),+) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/", $($path),+))
    };
}

pub(crate) mod execute;
pub(crate) mod observe;
pub(crate) mod plan;
pub(crate) mod render;
pub(crate) mod shell;
pub(crate) mod spec;
