//! Renders each voter's `keepalived.conf` from `deploy/templates/keepalived.conf.in`.
//!
//! A voter's VRRP priority depends only on what its node can do, so the address stays where it is until another node can do
//! more. That node then preempts the holder, so the address is never missing. keepalived's usual way to keep an address in place,
//! `nopreempt`, would leave a gap in which a client's new connection is lost for a second.
//!
//! Preemption takes a third of a second, during which the machine of a dead node would refuse clients. So one more check, which
//! has no weight, waits for the node's exit, and its failure makes keepalived give the address up at once. That check fails only
//! once. If it kept failing, no machine would hold the address while all nodes are down, and clients would hang instead of being
//! refused.
//!
//! The priorities and the names of the checks must stay those of release 0.5.0. Hosts can then change their files one by one,
//! and a reload keeps the address where it is.

pub(crate) mod digest;
pub(super) mod edits;

use std::net::IpAddr;
use std::path::Path;

use hearth_net::is_wildcard;

use self::digest::{DIGEST_HEADER, with_digest};
use self::edits::{EditedId, default_vrrp_id, edited_ids};
use super::settings::SHARED_MARK;
use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::setup::spec::cluster_file::ClusterSpec;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::files::{CLUSTER_TOML, KEEPALIVED_CONF};
use crate::nsctl::setup::spec::host::Host;
use crate::nsctl::setup::spec::hosts::Hosts;

/// The number of lost VRRP advertisements after which the first voter takes the address. Each later voter waits for one more.
const LOST_ADVERTS_MIN: usize = 6;

/// Renders `keepalived.conf` for the voters of one cluster.
pub(super) struct ConfRenderer<'a> {
    spec: &'a ClusterSpec,
    /// The VRRP ids that a person has written into existing files. They apply while `cluster.toml` has no `vrrp-id`.
    pub(super) edited_ids: Vec<EditedId>,
}

impl<'a> ConfRenderer<'a> {
    pub(super) const fn for_new_cluster(spec: &'a ClusterSpec) -> Self {
        Self {
            spec,
            edited_ids: Vec::new(),
        }
    }

    /// Creates the renderer for the existing cluster in `root`.
    pub(super) fn read(root: &Path, spec: &'a ClusterSpec, hosts: &Hosts) -> Self {
        Self {
            spec,
            edited_ids: edited_ids(root, spec, hosts),
        }
    }

    /// Fails if the existing files have different edited ids, because it is then unknown which one is meant.
    pub(super) fn check_edited_ids(&self) -> Result<(), Failure> {
        let Some(first) = self.edited_ids.first() else {
            return Ok(());
        };
        if self.edited_ids.iter().all(|edited| edited.id == first.id) {
            return Ok(());
        }
        let places: Vec<String> = self
            .edited_ids
            .iter()
            .map(|edited| format!("{} in {}/{KEEPALIVED_CONF}", edited.id, edited.host_name))
            .collect();
        Err(failed(
            format!(
                "all voters need the same virtual_router_id, but it is {}",
                places.join(", ")
            ),
            &format!(
                "put the right one at the top of {CLUSTER_TOML}, as in vrrp-id = {}",
                first.id
            ),
        ))
    }

    /// Returns the file for a host with these `settings`, or `None` if no floating address moves there.
    ///
    /// `voter_index` is the host's position among the voters.
    pub(super) fn render(
        &self,
        host: &Host,
        settings: &Document,
        voter_index: usize,
    ) -> Result<Option<String>, Failure> {
        let Some(address) = self.spec.floating_address_of(host) else {
            return Ok(None);
        };
        let scripts = Scripts::new(host, settings, address)?;
        let edited_id = self.edited_ids.first().map(|edited| edited.id);
        let id = self.spec.vrrp_id.or(edited_id);
        let text = format!(
            deploy_file!("templates/keepalived.conf.in"),
            name = host.name,
            address = address,
            cidr = scripts.cidr(),
            interface = self.spec.interface_of(host),
            id = id.unwrap_or(default_vrrp_id(address)),
            // The names of the checks stay the same when `vrrp-id` changes.
            label = default_vrrp_id(address),
            ready_check = scripts.http_check("readyz"),
            live_check = scripts.http_check("livez"),
            exit_check = scripts.exit_check(),
            on_release = scripts.on_release(),
            lost_adverts = LOST_ADVERTS_MIN + voter_index,
            unicast = self.unicast_lines(host),
        );
        Ok(Some(with_digest(&text)))
    }

    /// Returns the lines that make a voter send VRRP to each other voter, or an empty text for multicast.
    pub(super) fn unicast_lines(&self, host: &Host) -> String {
        let Some(own) = self.spec.vrrp_address_of(host) else {
            return String::new();
        };
        let mut peer_lines = String::new();
        for peer in self.spec.vrrp_addresses() {
            if peer != own {
                peer_lines += &format!("        {peer}\n");
            }
        }
        if peer_lines.is_empty() {
            return String::new();
        }
        format!("    unicast_src_ip {own}\n    unicast_peer {{\n{peer_lines}    }}\n")
    }
}

/// The shell commands in one host's file. While the node runs, they use only bash's builtins, and so start no process.
struct Scripts<'a> {
    http_hostname: &'a str,
    http_port: u16,
    address: IpAddr,
}

impl<'a> Scripts<'a> {
    /// Finds where keepalived reaches the node's HTTP port.
    fn new(host: &'a Host, settings: &'a Document, address: IpAddr) -> Result<Self, Failure> {
        // A person may have given the web page a host name of its own.
        let http = settings.string("http").map(hearth_net::split);
        let is_host_shared = settings.marked(SHARED_MARK).iter().any(|key| key == "host");
        let hostname = match http {
            Some(Ok((hostname, _))) => hostname,
            // With `host = "0.0.0.0"` from `[settings]`, keep the host's name. The checks then pass before and after the restart.
            _ if is_host_shared => &host.hostname,
            _ => settings.string("host").unwrap_or("localhost"),
        };
        // The name goes into a shell command without quotes.
        let is_safe = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
        let http_port = settings.port("http").unwrap_or_default();
        if !hostname.chars().all(is_safe) || http_port == 0 {
            return Err(failed(
                format!(
                    "keepalived checks {} at its HTTP port, and its settings name none",
                    host.name
                ),
                "put http = 9093 into that host's hearthd.toml",
            ));
        }
        let http_hostname = if is_wildcard(hostname) {
            "localhost"
        } else {
            hostname
        };
        Ok(Self {
            http_hostname,
            http_port,
            address,
        })
    }

    /// Returns the floating address as a subnet of one address.
    fn cidr(&self) -> String {
        let prefix_len = if self.address.is_ipv4() { 32 } else { 128 };
        format!("{}/{prefix_len}", self.address)
    }

    /// Opens a connection to the HTTP port as standard input.
    fn connect(&self) -> String {
        format!("exec <>/dev/tcp/{}/{}", self.http_hostname, self.http_port)
    }

    /// Succeeds if the route answers with status 200. With this timeout, the address leaves a frozen node within 6 s.
    fn http_check(&self, route: &str) -> String {
        let connect = self.connect();
        let address = self.address;
        format!(
            "{connect} >&0 && echo GET /{route}?floating={address} HTTP/1.0 && echo {DIGEST_HEADER} && echo && \
             read -t 3.5 _ status _ && [[ $status == 200 ]]"
        )
    }

    /// Waits on a connection until its next run, and fails once if the node exits.
    ///
    /// It detects an exit between two runs by the sockets: nothing listens, and the previous run's connection has just begun
    /// its 60 s of TIME-WAIT. It parks the address before it fails, because the node may still be closing sockets: the kernel
    /// sends each reset only once, and a client that missed it would hang.
    fn exit_check(&self) -> String {
        let connect = self.connect();
        let port = self.http_port;
        let park = self.park_address();
        format!(
            "if {connect}; then read -t 0.97; [[ $? -ne 1 ]]; else \
             case $(ss -Hanto sport = :{port} or dport = :{port}) in *LISTEN*) ;; *timewait,5[89]sec*|*timewait,1min*) false;; esac; \
             fi && exit; {park}exit 1"
        )
    }

    /// Runs when the machine gives the address up: parks it, and closes the connections that local clients have to it.
    fn on_release(&self) -> String {
        let park = self.park_address();
        let cidr = self.cidr();
        // Use /usr/bin/env, because keepalived 2.3 refuses a path through a symbolic link, which /bin is on most systems.
        format!("/usr/bin/env sh -c '{park}ss -K src {cidr} dst {cidr} > /dev/null'")
    }

    /// Keeps the address on `lo` for 4 s without a route to it, so that the machine can still send resets from it.
    fn park_address(&self) -> String {
        // IPv6 needs no parking, because a socket can send from an address that its machine no longer has.
        if self.address.is_ipv6() {
            return String::new();
        }
        let cidr = self.cidr();
        format!(
            "(echo address replace {cidr} dev lo valid_lft 4 preferred_lft 4; \
             echo route flush table local {cidr} dev lo) | ip -batch -; "
        )
    }
}
