//! The shell commands with which a person changes a host.
//!
//! Each is one line that can be pasted on the administrator's machine, unless its comment names another machine. The commands
//! name single files, because a directory in which a node has run may hold its data.

use std::path::Path;

use crate::nsctl::setup::render::host_dir::HostDir;
use crate::nsctl::setup::shell::{cluster_command, quote, quote_path};
use crate::nsctl::setup::spec::files::{ADMIN, HEARTHD_TOML, KEEPALIVED_CONF, NSCTL_TOML};
use crate::nsctl::setup::spec::host::Host;

/// The note below the commands for the service of the Debian package.
pub(super) const WITHOUT_PACKAGE_NOTE: &str =
    "Without the package, run hearthd --config HOST/hearthd.toml on each host instead.";

/// Copies a whole directory into the login's home. That is safe only for a new one, which has no data.
pub(super) fn copy_new_dir(root: &Path, host: &Host) -> String {
    let source = quote_path(&root.join(&host.name));
    format!("scp -rp {source} {}", scp_target(host, ""))
}

/// Copies the files that the host needs into a directory in the login's home.
pub(super) fn copy_files(root: &Path, dir: &HostDir) -> String {
    let Host { hostname, name, .. } = &dir.host;
    let source = quote_path(&root.join(name));
    let target = scp_target(&dir.host, &format!("{name}/"));
    let mut files = quoted_files(dir);
    if dir.has_keepalived {
        files += &format!(" {KEEPALIVED_CONF}");
    }
    format!("ssh -n {hostname} mkdir -p -m 700 {name} && (cd {source} && scp -p {files} {target})")
}

/// Gives the copied files to the service.
pub(super) fn install_files(dir: &HostDir) -> String {
    let name = &dir.host.name;
    let files = quoted_files(dir);
    let command = format!("cd {name} && sudo install -m 600 -o hearth {files} /etc/hearth/");
    on_host(&dir.host, command)
}

/// Starts the service, now and at every boot. It does not wait, because the node may need others that are started after it.
pub(super) fn start_service(host: &Host) -> String {
    let command = "sudo systemctl enable hearthd && sudo systemctl restart --no-block hearthd";
    on_host(host, command.to_owned())
}

/// Runs `hearthd` without the service.
pub(super) fn run_hearthd(root: &Path, host: &Host) -> String {
    let Host { hostname, name, .. } = host;
    if host.is_loopback() {
        let config = quote_path(&root.join(name).join(HEARTHD_TOML));
        format!("hearthd --config {config}")
    } else {
        format!("hearthd --config {name}/{HEARTHD_TOML}  # on {hostname}")
    }
}

/// Restarts a node that runs without the service, between the two gates.
pub(super) fn restart_hearthd(root: &Path, host: &Host) -> [String; 3] {
    let wait = format!("{} {}", cluster_command("wait", root), host.name);
    [format!("{wait} --may-stop"), run_hearthd(root, host), wait]
}

/// Restarts the service on each host in turn, and stops at the first failure.
///
/// It asks `cluster wait` after each, because systemd's "ready" does not show that the other nodes reach the restarted one.
pub(super) fn restart_services(root: &Path, dirs: &[&HostDir]) -> String {
    let hostnames: Vec<&str> = dirs.iter().map(|dir| dir.host.hostname.as_str()).collect();
    let hostnames = hostnames.join(" ");
    let wait = cluster_command("wait", root);
    format!(
        "for host in {hostnames}; do {wait} $host --may-stop && ssh -t $host sudo systemctl restart hearthd && {wait} $host || break; done"
    )
}

/// Installs the copied `keepalived.conf`, and starts or reloads keepalived.
pub(super) fn start_keepalived(host: &Host) -> String {
    let command = format!(
        "sudo install -b -m 644 {}/{KEEPALIVED_CONF} /etc/keepalived/ && sudo systemctl enable keepalived && \
         sudo systemctl reload-or-restart keepalived",
        host.name
    );
    on_host(host, command)
}

pub(super) fn stop_keepalived(host: &Host) -> String {
    let hostname = &host.hostname;
    format!("ssh -t {hostname} sudo systemctl disable --now keepalived")
}

/// Removes the member with the host's peer address from the cluster.
pub(super) fn remove_member(root: &Path, host: &Host) -> String {
    let words = format!("cluster remove {}", quote(host.peer_addr()));
    nsctl_as_admin(root, &words)
}

/// Runs `nsctl` with the administrator's settings.
pub(super) fn nsctl_as_admin(root: &Path, words: &str) -> String {
    let config = quote_path(&root.join(ADMIN).join(NSCTL_TOML));
    format!("nsctl --config {config} {words}")
}

/// Runs a command on the host, with a terminal, so that `sudo` can ask for a password.
fn on_host(host: &Host, command: String) -> String {
    format!("ssh -t {} {}", host.hostname, quote(command))
}

fn quoted_files(dir: &HostDir) -> String {
    let names = dir.node_files.iter();
    let quoted: Vec<String> = names.map(|name| quote_path(Path::new(name))).collect();
    quoted.join(" ")
}

fn scp_target(host: &Host, path: &str) -> String {
    let hostname = &host.hostname;
    if hostname.contains(':') {
        quote(format!("[{hostname}]:{path}"))
    } else {
        quote(format!("{hostname}:{path}"))
    }
}
