//! The floating address of a plan: its checks, and each voter's `keepalived.conf`.
//!
//! A voter's priority says only what its node can do, so the address stays until another node can do more. A backup then
//! takes it before the holder lets go. keepalived's usual `nopreempt` leaves a gap instead, in which a client's new
//! connection is lost for a second.

use std::net::IpAddr;
use std::time::Duration;

use hearth_admin::proof::fingerprint;

use super::document::Document;
use super::node::{Node, failed};
use super::plan::Plan;
use crate::nsctl::failure::Failure;

pub(super) const KEEPALIVED: &str = "keepalived.conf";

/// The beginning of the last line, which ends with a digest of the lines above it as `nsctl` wrote them.
const SEAL: &str = "# nsctl keeps your edits until the settings behind this file change: ";

/// The longest time that the check of the hosts' addresses waits for the resolver.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks that the floating address can move between these nodes.
///
/// # Errors
/// The reason, and the way out.
pub(super) fn check(plan: &Plan, nodes: &[&Node]) -> Result<(), (String, &'static str)> {
    let Some(address) = plan.floating_address else {
        return Ok(());
    };
    let voters: Vec<_> = nodes.iter().filter(|it| !it.is_learner).collect();
    if let Some(node) = voters.iter().find(|it| it.is_local()) {
        return Err((
            format!(
                "the floating address {address} cannot move to {}, which is a loopback address",
                node.host
            ),
            "name every host as other machines know it",
        ));
    }
    if let Some([one, other]) = voters.windows(2).find(|it| it[0].port != it[1].port) {
        return Err((
            format!(
                "{} and {} cannot share the floating address {address}, because their ports differ",
                one.address(),
                other.address()
            ),
            "give all voters the same port, each on a machine of its own",
        ));
    }
    // keepalived would take the address away from that machine.
    let hosts: Vec<&str> = nodes.iter().map(|it| it.host.as_str()).collect();
    let mut resolved = hosts
        .iter()
        .zip(hearth_net::resolve_blocking(&hosts, LOOKUP_TIMEOUT));
    match resolved.find(|(_, found)| found.addresses.contains(&address)) {
        Some((host, _)) => Err((
            format!("the floating address {address} is the address of the node {host}"),
            "choose an address of the voters' subnet that no machine uses, and that DHCP does not assign",
        )),
        None => Ok(()),
    }
}

/// Returns the file for a node with these `settings`, if it takes part. `rank` is its position among the voters.
///
/// # Errors
/// [`Failure`] if keepalived could not check the node.
pub(super) fn text(
    plan: &Plan,
    node: &Node,
    settings: &Document,
    rank: usize,
) -> Result<Option<String>, Failure> {
    let Some((address, interface)) = plan.floating_of(node) else {
        return Ok(None);
    };
    // A person may have given the web page a host of its own.
    let http = settings
        .string("http")
        .and_then(|it| hearth_net::split(it).ok());
    let is_plain = |host: &&str| {
        host.chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c))
    };
    let is_everywhere =
        |host: &&str| host.is_empty() || host.parse().is_ok_and(|it: IpAddr| it.is_unspecified());
    let host = http
        .map(|(host, _)| host)
        .or(settings.string("host"))
        .unwrap_or("localhost");
    let host = Some(host)
        .filter(is_plain)
        .map(|it| if is_everywhere(&it) { "localhost" } else { it });
    let (Some(host), Some(port @ 1..)) = (host, super::hosts::port_of(settings, "http")) else {
        return Err(failed(
            format!(
                "keepalived checks {} at its HTTP port, and its settings name none",
                node.name
            ),
            "put http = 9093 into that host's hearthd.toml",
        ));
    };
    let ask = |route: &str| {
        format!(
            "exec 3<>/dev/tcp/{host}/{port} && echo GET /{route}?floating={address} HTTP/1.0 >&3 && echo >&3 && \
             grep -q ^HTTP/....200 <&3"
        )
    };
    let (serves, runs, id, silence) = (ask("readyz"), ask("livez"), router_id(address), 6 + rank);
    let alone = format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 });
    // A socket may always send from an IPv6 address that its machine no longer has.
    let parking = match address {
        IpAddr::V4(_) => format!(
            "ip address replace {alone} dev lo valid_lft 4 preferred_lft 4 && ip route flush table local {alone} dev lo; "
        ),
        IpAddr::V6(_) => String::new(),
    };
    // keepalived 2.3 refuses a program whose path leads through a link, as /bin is on most systems.
    let parting =
        format!("/usr/bin/env sh -c '{parking}ss -K src {alone} dst {alone} > /dev/null'");
    let text = format!(
        r#"# keepalived moves {address} to a voter of Hearth that serves. This is /etc/keepalived/keepalived.conf of {name}.

global_defs {{
    enable_script_security
    # With another user, `keepalived --config-test` of version 2.2.7 terminates itself.
    script_user root
    vrrp_priority -20
}}

# The node can read and write. The checks use bash, because hearthd may be installed anywhere.
vrrp_script hearth_{id}_serves {{
    script "/usr/bin/env bash -c '{serves}'"
    interval 1
    timeout 2
    weight 100
    init_fail
}}

# The node answers, if only with "no quorum". This check runs between those of the other, so an exit is noticed sooner.
vrrp_script hearth_{id}_runs {{
    script "/usr/bin/env bash -c 'sleep 0.5 && {runs}'"
    interval 1
    timeout 2
    weight 50
    init_fail
}}

vrrp_instance hearth_{id} {{
    version 3
    interface {interface}
    # The same on all voters. No other cluster or router of the subnet may use it.
    virtual_router_id {id}
    # The same on all voters, so that the address does not move back.
    priority 100
    advert_int 0.05
    # Each voter waits for another number of lost messages, so that only one takes over.
    down_timer_adverts {silence}
    higher_prio_send_advert true
    virtual_ipaddress {{
        {alone}
    }}
    track_script {{
        hearth_{id}_serves
        hearth_{id}_runs
    }}
    # No client may be left waiting when the address has gone. Those on other machines learn of it from the packets that this
    # machine may still send from the address, for 4 s. The connections of those on this machine are closed.
    notify_backup "{parting}"
    notify_fault "{parting}"
    notify_stop "{parting}"
}}

"#,
        name = node.name,
    );
    Ok(Some(format!("{text}{}\n", seal(&text))))
}

/// Returns a VRRP id from 1 to 255. It differs for any two addresses that are less than 255 apart.
fn router_id(address: IpAddr) -> u128 {
    let number = match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    };
    number % 255 + 1
}

fn seal(lines: &str) -> String {
    format!("{SEAL}{}", fingerprint(lines.as_bytes(), KEEPALIVED))
}

/// Returns true if `old` was written for the same settings as `new`, whatever a person has changed in it since.
pub(super) fn is_current(old: &str, new: &str) -> bool {
    new.lines()
        .last()
        .is_some_and(|seal| old.lines().any(|it| it.trim_end() == seal))
}

/// Returns true if a person has changed or written the file.
pub(super) fn is_edited(text: &str) -> bool {
    let lines = text.split(SEAL).next().unwrap_or_default();
    text != format!("{lines}{}\n", seal(lines))
}
