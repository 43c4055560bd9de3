//! Sets a cluster up and changes it. The commands `cluster init`, `update`, `verify`, `wait`, `rotate-key` and `apply` are in
//! `command/cluster`, and are built from five stages. A stage uses only those above it.
//!
//! | stage | job | main types |
//! |---|---|---|
//! | [`spec`] | reads what the administrator wants: `cluster.toml`, and the directories beside it | `ClusterDir`, `Host` |
//! | [`render`] | computes and validates the files of each host, and writes them into the cluster's directory | `RenderedCluster`, `HostDir`, `Change` |
//! | [`observe`] | finds out what the hosts have, and what their nodes run | `HostState`, `Views`, `HostFacts` |
//! | [`plan`] | decides what to do on each host, in which order, and what to refuse or ask first | `Actions`, `Action`, `ApplyPlan` |
//! | [`execute`] | prints the plan and the result of `verify` for a person, or lets Ansible carry the plan out, and removes members for it | `ManualSteps`, `Playbook`, `PlanResponse` |
//!
//! The *cluster's directory* is the one that `cluster init --out` names, and `root` is its path. It has the administrator's
//! directory `admin`, and one directory for each host. A *host* is a machine in `cluster.toml`, its *node* is the `hearthd` that
//! runs there, and a *member* is a node that the running cluster knows.
//!
//! `cluster apply` runs as two processes. It starts the playbook in `deploy/ansible`, which inspects the hosts, and then calls
//! the hidden command `cluster playbook-step` for the plan, and `cluster wait` before and after each restart.
//!
//! # Adding a setting
//! A setting of `hearthd` needs no code here, because `[settings]` passes it on. For a new key at the top of `cluster.toml`:
//! 1. Add a field to `ClusterSpec`. If the key sets a line of `hearthd.toml`, let `spec/shared_settings.rs` refuse that line
//!    under `[settings]`.
//! 2. Set the line in `set_choices` of `render/settings.rs`, and decide what deleting the key does. Usually the line gets a mark,
//!    and is removed with the key, as for the floating address. `health-check` stays instead, and `render/update/hosts.rs` warns.
//! 3. Describe it in the help of `cluster update`, and in `docs/reference/cluster.md`.
//! 4. If `init` is to set it, add an option there, and a line in `render/admin_files.rs`. If a host may override it, add fields to
//!    `HostTable` and `Host`, as for `reads`.
//!
//! The later stages then copy the file and restart the node by themselves.
//!
//! # Adding a step
//! Most steps belong to the change of one host, such as installing one more file. They need no `Action`:
//! 1. Let `host_facts.py` report what the step depends on, in a field of `HostFacts`.
//! 2. Add a flag to `HostChange` in `execute/contract.rs`, set it in `execute/response.rs`, and give it a phrase in
//!    `execute/summary.rs`. If the step alone is a reason to visit the host, also set `needs_recheck` in `observe/inspection.rs`.
//! 3. Add a task to `deploy/ansible/apply/change.yml`. List any file that it installs in `FILES` of `execute/ansible.rs`.
//!
//! A step that needs its own place in the order of the whole cluster is an `Action`:
//! 1. Add what it depends on to `HostState`. `apply` fills that in in `observe/inspection.rs`, `verify` in `observe/members.rs`,
//!    and `update` in `observe/state.rs`.
//! 2. Add the variant in `plan/actions.rs`, and let `Actions::new` choose it.
//! 3. For a person, add its command to `execute/host_commands.rs`, and its step to `execute/manual_steps.rs`.
//! 4. For Ansible, add a field to `Groups`, fill it in `execute/response.rs`, and add a phrase to `execute/summary.rs`. Add a play for
//!    that group to `apply.yml`, which begins with `*renew_lock`.
//!
//! The variants of `Action`, the printed steps and the plays are three lists, which you must keep in the same order.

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
