//! The contract with `deploy/ansible/apply/host_facts.py`: what `nsctl` asks about a host, and what that script answers.
//!
//! The script leaves out the keys that do not apply, so all have defaults. A key that is not listed here is an error.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What the script is to look at on a host. The inventory has it as the variable `hearth_questions`.
#[derive(Default, Serialize)]
pub(crate) struct FactsQuery<'a> {
    /// The name of the host's directory, under which a node may have been started by hand.
    pub(crate) name: &'a str,
    /// The ports for clients, peers and HTTP.
    pub(crate) ports: [u16; 3],
    /// The host name and port at which the administrator's machine must reach it. `None` for a learner.
    pub(crate) endpoint: Option<(&'a str, u16)>,
    /// The host name and peer port of each other host that it must reach, by that host's name.
    pub(crate) peers: BTreeMap<&'a str, (&'a str, u16)>,
    pub(crate) data_dir: Option<&'a str>,
    pub(crate) floating_address: Option<&'a str>,
}

/// The query for a host that was taken out of `cluster.toml`.
#[derive(Serialize)]
pub(crate) struct RemovedHostQuery {
    pub(crate) has_left: bool,
}

/// What the script has found on a host. The playbook has it as the variable `hearth_facts`. Digests are SHA-256 in hexadecimal.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct HostFacts {
    /// An id that is the same for two host names only if they lead to one machine.
    pub(crate) machine: String,
    /// Why `systemctl` does not work there.
    pub(crate) systemd_error: Option<String>,
    /// The state of `hearthd.service`.
    pub(crate) service: Service,
    /// True if the user `hearth` exists. Only the playbook needs this.
    has_user: bool,

    /// The path at which `hearthd` is, or will be. Only the playbook needs this.
    program: String,
    /// The `hearthd` at that path.
    pub(crate) installed: Option<Program>,
    /// The result of trying the program that `apply` would install. `TaskResults` fills it in.
    #[serde(skip)]
    pub(crate) offered: Option<Program>,
    /// True if the running node was started from another file than the installed one, which has replaced it.
    pub(crate) runs_other_program: bool,
    /// True if `hearthd.service` is the unedited unit that an earlier release of `apply` has installed.
    pub(crate) has_earlier_unit: bool,
    /// True if the unit or a drop-in gives the node an HMAC key.
    pub(crate) unit_has_key: bool,

    /// The line of the last run of `apply` there; see `record.rs`.
    pub(crate) last_run: Option<String>,
    /// The digests of the files that a run or the package has put there, or that a run has seen. Any other is a person's own.
    pub(crate) applied_files: Vec<String>,
    /// The lock of a run, as `SECONDS HOLDER`; see `lock.rs`.
    pub(crate) lock: Option<String>,
    /// True if a run has changed the host, and was interrupted before it had seen the node return.
    #[serde(rename = "is_unfinished")]
    pub(crate) was_interrupted: bool,
    /// True if the node is new, and has never passed its check.
    pub(crate) is_unchecked: bool,

    /// The digest of each file in `/etc/hearth`, by its name.
    pub(crate) files: BTreeMap<String, String>,
    /// The names of those files whose owner is not the user `hearth`, or whose mode is not 600.
    #[serde(rename = "files_of_others")]
    pub(crate) files_with_wrong_access: Vec<String>,
    /// The digests of the single keys in `/etc/hearth/cluster.key`.
    pub(crate) keys: Vec<String>,
    /// The `peer-addr` in `/etc/hearth/hearthd.toml`.
    pub(crate) peer_addr: Option<String>,
    /// True if the node's data directory has any file.
    pub(crate) has_data: bool,
    /// The data directories of nodes that were started by hand, each with the digests of the cluster keys beside it.
    #[serde(rename = "data_by_hand")]
    pub(crate) manual_data_dirs: BTreeMap<String, Vec<String>>,
    /// The processes other than the service that listen at one of the node's ports.
    pub(crate) listeners: Vec<Listener>,

    pub(crate) keepalived: KeepalivedFacts,
    /// The names of all network interfaces.
    pub(crate) interfaces: Vec<String>,
    /// The names of the interfaces in the subnet of the floating address.
    pub(crate) subnet_interfaces: Vec<String>,
    /// True if the host holds the floating address.
    pub(crate) has_address: bool,
    /// True if any machine answers at the floating address, by TCP or by ARP.
    pub(crate) address_answers: bool,
    /// True if the router answers ARP for the floating address, as some do for every address.
    pub(crate) router_answers: bool,

    /// The errors of this host's connections to the others' peer ports, by the other host's name.
    #[serde(rename = "unreached")]
    pub(crate) connect_errors: BTreeMap<String, String>,
    /// The error of a connection from the administrator's machine to this host's port for clients. `TaskResults` fills it in.
    #[serde(skip)]
    pub(crate) connect_error_of_admin: Option<String>,
}

impl HostFacts {
    /// Returns the offered program if it must be installed: it differs from the host's, or it is a package and the host's is not.
    pub(crate) fn program_to_install(&self) -> Option<&Program> {
        let offered = self.offered.as_ref()?;
        let installed = self.installed.as_ref();
        let is_same = installed.is_some_and(|installed| installed.digest == offered.digest);
        let adds_package = offered.is_package && !self.service.is_of_package;
        (!is_same || adds_package).then_some(offered)
    }
}

/// The state of a systemd service.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Service {
    /// Why `systemctl` does not work. The script also reports this as `systemd_error`.
    error: Option<String>,
    /// True if its unit exists.
    pub(crate) is_loaded: bool,
    pub(crate) is_masked: bool,
    pub(crate) is_enabled: bool,
    /// True if the Debian package `hearth` is installed.
    pub(crate) is_of_package: bool,
    /// True if it has started completely. A node that waits for its cluster has a `pid`, but is not active yet.
    pub(crate) is_active: bool,
    /// 0 without a process.
    pid: u32,
    /// Its `ExecStart`.
    pub(crate) command: String,
    /// Its `ReadWritePaths`.
    pub(crate) writable: Vec<String>,
}

impl Service {
    pub(crate) const fn has_process(&self) -> bool {
        self.pid > 0
    }
}

/// A `hearthd`, by itself or in a Debian package.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Program {
    pub(crate) digest: String,
    /// What `--version` prints.
    pub(crate) version: String,
    pub(crate) is_package: bool,
    /// Why it does not run on the host.
    pub(crate) error: Option<String>,
}

/// A process that listens at a TCP port.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Listener {
    pub(crate) port: u16,
    pub(crate) pid: u32,
    pub(crate) name: String,
}

/// The state of keepalived, and of `/etc/keepalived/keepalived.conf`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct KeepalivedFacts {
    pub(crate) service: Service,
    /// The file's digest, or `None` if it is missing or empty.
    pub(crate) digest: Option<String>,
    /// The floating address in the file, provided that the file is Hearth's and has nothing else.
    pub(crate) address: Option<String>,
    /// True if the file has a VRRP instance of Hearth, or includes other files that may have one.
    pub(crate) may_be_merged: bool,
}

impl KeepalivedFacts {
    /// Returns true if the file has anything that is not Hearth's.
    pub(crate) const fn has_foreign_conf(&self) -> bool {
        self.digest.is_some() && self.address.is_none()
    }
}
