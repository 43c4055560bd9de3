//! Host names and addresses as programs on this machine see them, and the trap in Debian's hosts file: it gives the
//! machine's own name the address 127.0.1.1, so that servers at this name are reachable from this machine only.

use std::fs::File;
use std::io::Read;
use std::net::IpAddr;
use std::time::Duration;

use hearth_net::platform::HOSTS_FILE;
pub(super) use hearth_net::{is_loopback_host as is_local, is_wildcard};
use tokio::time::timeout;

/// Maximum number of bytes of the hosts file that are read.
const HOSTS_LEN_MAX: u64 = 1 << 20;

/// The longest time for one host name. Each DNS server that is down takes five seconds.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(12);

/// The name of this machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct OwnName {
    pub(super) name: String,
    /// Its addresses as programs on this machine see them.
    pub(super) ips: Vec<IpAddr>,
    /// The line of the hosts file, with its number from 1, that gives the name an address of this machine only.
    pub(super) line: Option<(usize, String)>,
}

impl OwnName {
    /// Asks the system. `None` if it does not know the name.
    pub(super) async fn find() -> Option<Self> {
        let name = hearth_settings::machine::name()?;
        let ips = resolve(&name).await;
        let mut text = String::new();
        if let Ok(file) = File::open(HOSTS_FILE) {
            // Without the line, the finding names the address only.
            let _ = file.take(HOSTS_LEN_MAX).read_to_string(&mut text);
        }
        let line = loopback_line(&text, &name);
        Some(Self { name, ips, line })
    }

    /// Returns true if other machines cannot reach a server that listens at this name.
    pub(super) fn is_trap(&self) -> bool {
        !is_local(&self.name) && !self.ips.is_empty() && self.ips.iter().all(IpAddr::is_loopback)
    }

    /// The instruction that takes the trap away.
    pub(super) fn fix(&self) -> String {
        match &self.line {
            Some((number, line)) => format!(
                "In {HOSTS_FILE}, line {number} (`{line}`), replace the address with this machine's address in the network."
            ),
            None => format!(
                "Give '{}' this machine's address in the network, in {HOSTS_FILE} or DNS.",
                self.name
            ),
        }
    }
}

/// Returns the line of a hosts file that gives `name` a loopback address, and its number from 1.
fn loopback_line(hosts: &str, name: &str) -> Option<(usize, String)> {
    let is_found = |line: &str| {
        let line = line.split('#').next().unwrap_or_default();
        let mut words = line.split_whitespace();
        let ip = words.next().and_then(|word| word.parse::<IpAddr>().ok());
        ip.is_some_and(|ip| ip.is_loopback()) && words.any(|word| word.eq_ignore_ascii_case(name))
    };
    let mut lines = hosts.lines().enumerate();
    let (index, line) = lines.find(|(_, line)| is_found(line))?;
    Some((index + 1, line.trim().to_owned()))
}

/// Returns the addresses of `host`, as Pyro programs on this machine get them. None if there are none in time.
pub(super) async fn resolve(host: &str) -> Vec<IpAddr> {
    if let Ok(ip) = host.parse() {
        return vec![ip];
    }
    let mut ips = match timeout(RESOLVE_TIMEOUT, hearth_cli::resolve_host(host, 0)).await {
        Ok(Ok(found)) => found.iter().map(|address| address.ip()).collect(),
        _ => Vec::new(),
    };
    ips.dedup();
    ips
}

/// Returns the addresses of this machine on its routes to other networks, one for each IP version. Sends nothing:
/// connecting a UDP socket looks up the routing table.
pub(super) fn own_ips() -> Vec<IpAddr> {
    // Addresses for documentation, which no network has.
    let remotes = ["192.0.2.1:9", "[2001:db8::1]:9"];
    let ip_towards = |it: &str| Some(hearth_net::source_towards(it.parse().ok()?).ok()?.ip());
    remotes.into_iter().filter_map(ip_towards).collect()
}

/// Returns true if a connection to `ip` stays on this machine.
pub(super) fn is_here(ip: IpAddr) -> bool {
    ip.is_loopback() || hearth_net::is_own((ip, 0).into())
}

/// Returns true if a server on this machine that was told to listen on `host` is reachable from this machine only.
pub(super) async fn is_local_everywhere(host: &str) -> bool {
    if is_wildcard(host) {
        return false;
    }
    let ips = resolve(host).await;
    is_local(host) || !ips.is_empty() && ips.iter().all(IpAddr::is_loopback)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_of_the_hosts_file_is_found() {
        let hosts = "127.0.0.1 localhost\n# 127.0.1.1 alpha\n\n127.0.1.1\talpha.example Alpha # own\n10.0.0.1 beta\n";
        let line = loopback_line(hosts, "alpha");
        assert_eq!(
            line,
            Some((4, "127.0.1.1\talpha.example Alpha # own".into()))
        );
        assert_eq!(loopback_line(hosts, "beta"), None);
        assert_eq!(loopback_line(hosts, "own"), None);
    }

    #[test]
    fn hosts_that_mean_this_machine_everywhere_are_recognised() {
        for host in [
            "localhost",
            "LOCALHOST.",
            "127.0.1.1",
            "::1",
            "::ffff:127.0.0.1",
        ] {
            assert!(is_local(host), "{host}");
        }
        for host in ["0.0.0.0", "alpha", "localhost.example", "10.0.0.1", ""] {
            assert!(!is_local(host), "{host}");
        }
        assert!(is_wildcard("0.0.0.0") && is_wildcard("::") && !is_wildcard("127.0.0.1"));
    }
}
