//! The floating address of a plan: its checks, and each voter's `keepalived.conf`.
//!
//! A voter's priority says only what its node can do, so the address stays until another node can do more. A backup then
//! takes it before the holder lets go. keepalived's usual `nopreempt` leaves a gap instead, in which a client's new
//! connection is lost for a second.
//!
//! That takes a third of a second, in which the machine of a dead node would refuse clients. So a check without a weight
//! waits for the node's exit, and its failure makes keepalived resign at once. It fails only for a moment: if it went on
//! failing, nobody would hold the address, and refuse clients, while all nodes are down or no check may connect.
//!
//! The priorities and the names of the checks are those of release 0.5.0. So hosts can change files one by one, and a
//! reload keeps the address where it is.

pub(crate) mod edits;

use std::net::IpAddr;
use std::time::Duration;

use hearth_admin::proof::fingerprint;
use hearth_net::is_wildcard;

use crate::nsctl::failure::Failure;
use crate::nsctl::setup::spec::cluster_file::{PLAN, Plan};
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::host::{Node, failed};

pub(crate) const KEEPALIVED: &str = "keepalived.conf";

/// The beginning of the header line in which the checks tell the node the digest of their file.
const HEADER: &str = "Hearth-Keepalived: ";

/// Maximum number of digits in that line.
const DIGEST_LEN_MAX: usize = 64;

/// The longest time that the check of the hosts' addresses waits for the resolver.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks that the floating address can move between these nodes.
///
/// # Errors
/// The reason, and the way out.
pub(crate) fn check(plan: &Plan, nodes: &[&Node]) -> Result<(), (String, &'static str)> {
    let Some(address) = plan.floating_address else {
        return Ok(());
    };
    let voters: Vec<_> = nodes.iter().copied().filter(|it| !it.is_learner).collect();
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
    check_unicast(plan, address, &voters)?;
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

/// Checks that either no voter has a `vrrp-address`, or each has one of its own.
fn check_unicast(
    plan: &Plan,
    floating: IpAddr,
    voters: &[&Node],
) -> Result<(), (String, &'static str)> {
    const HINT: &str = "list each voter in cluster.toml with its own address in the floating address's subnet as \
                        vrrp-address, or none of them, and run `nsctl cluster update`";
    let all = plan.vrrp_addresses();
    for voter in voters.iter().filter(|_| !all.is_empty()) {
        let name = &voter.name;
        let reason = match plan.vrrp_address_of(voter) {
            None => format!("{name} has no vrrp-address, but other voters have one"),
            Some(own) if own.is_ipv4() != floating.is_ipv4() => format!(
                "the vrrp-address {own} of {name} and the floating address {floating} differ in their IP version"
            ),
            Some(own) if own == floating => {
                format!("the vrrp-address {own} of {name} is the floating address")
            }
            Some(own) if all.iter().filter(|it| **it == own).count() > 1 => {
                format!("the vrrp-address {own} of {name} is also that of another voter")
            }
            Some(_) => continue,
        };
        return Err((reason, HINT));
    }
    Ok(())
}

/// Checks that the voters' files do not leave the VRRP id in doubt.
///
/// # Errors
/// [`Failure`] if people gave them different ids, and the plan has none.
pub(crate) fn check_ids(plan: &Plan) -> Result<(), Failure> {
    let ids = &plan.edited_vrrp_ids;
    if ids.windows(2).all(|it| it[0].1 == it[1].1) {
        return Ok(());
    }
    let each = ids
        .iter()
        .map(|(name, id)| format!("{id} in {name}/{KEEPALIVED}"));
    Err(failed(
        format!(
            "all voters need the same virtual_router_id, but it is {}",
            Vec::from_iter(each).join(", ")
        ),
        &format!(
            "put the right one at the top of {PLAN}, as in vrrp-id = {}",
            ids[0].1
        ),
    ))
}

/// Returns the file for a node with these `settings`, if it takes part. `rank` is its position among the voters.
///
/// # Errors
/// [`Failure`] if keepalived could not check the node.
pub(crate) fn text(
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
    let host = http
        .map(|(host, _)| host)
        .or(settings.string("host"))
        .unwrap_or("localhost");
    let host = Some(host)
        .filter(is_plain)
        .map(|it| if is_wildcard(it) { "localhost" } else { it });
    let (Some(host), Some(port @ 1..)) = (
        host,
        crate::nsctl::setup::spec::hosts::port_of(settings, "http"),
    ) else {
        return Err(failed(
            format!(
                "keepalived checks {} at its HTTP port, and its settings name none",
                node.name
            ),
            "put http = 9093 into that host's hearthd.toml",
        ));
    };
    // Only bash's own commands run while the node does. The time for the answer lets a frozen node go within 6 s.
    let connect = format!("exec <>/dev/tcp/{host}/{port}");
    let ask = |route: &str| {
        format!(
            "{connect} >&0 && echo GET /{route}?floating={address} HTTP/1.0 && echo {HEADER} && echo && \
             read -t 3.5 _ status _ && [[ $status == 200 ]]"
        )
    };
    let alone = format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 });
    // A socket may always send from an IPv6 address that its machine no longer has.
    let parking = match address {
        IpAddr::V4(_) => format!(
            "(echo address replace {alone} dev lo valid_lft 4 preferred_lft 4; \
             echo route flush table local {alone} dev lo) | ip -batch -; "
        ),
        IpAddr::V6(_) => String::new(),
    };
    // After an exit between two runs, nothing listens, and the last run's connection has just begun its 60 s of TIME-WAIT.
    // The parking comes before the failure, because the node may still be closing sockets: a reset is sent only once, and a
    // client that missed it would hang.
    let watch = format!(
        "if {connect}; then read -t 0.97; [[ $? -ne 1 ]]; else \
         case $(ss -Hanto sport = :{port} or dport = :{port}) in *LISTEN*) ;; *timewait,5[89]sec*|*timewait,1min*) false;; esac; \
         fi && exit; {parking}exit 1"
    );
    // keepalived 2.3 refuses a program whose path leads through a link, as /bin is on most systems.
    let parting =
        format!("/usr/bin/env sh -c '{parking}ss -K src {alone} dst {alone} > /dev/null'");
    let text = format!(
        deployed!("templates/keepalived.conf.in"),
        address = address,
        alone = alone,
        interface = interface,
        id = id_of(plan, address),
        label = default_id(address),
        serves = ask("readyz"),
        runs = ask("livez"),
        watch = watch,
        parting = parting,
        silence = 6 + rank,
        unicast = unicast_lines(plan, node),
        name = node.name,
    );
    let header = format!("{HEADER}{}", digest(&text));
    Ok(Some(text.replace(HEADER, &header)))
}

/// Returns the lines that make a voter send VRRP to each other voter, or nothing for multicast.
fn unicast_lines(plan: &Plan, node: &Node) -> String {
    let (mut peers, own) = (plan.vrrp_addresses(), plan.vrrp_address_of(node));
    peers.retain(|it| Some(*it) != own);
    let Some(own) = own.filter(|_| !peers.is_empty()) else {
        return String::new();
    };
    let peers = Vec::from_iter(peers.iter().map(|it| format!("        {it}\n"))).concat();
    format!("    unicast_src_ip {own}\n    unicast_peer {{\n{peers}    }}\n")
}

/// Returns the VRRP id of a cluster with this floating address.
fn id_of(plan: &Plan, address: IpAddr) -> u8 {
    let edited = plan.edited_vrrp_ids.first().map(|(_, id)| *id);
    plan.vrrp_id.or(edited).unwrap_or(default_id(address))
}

/// Returns a VRRP id from 1 to 255. It differs for any two addresses that are less than 255 apart.
fn default_id(address: IpAddr) -> u8 {
    let number = match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    };
    u8::try_from(number % 255 + 1).unwrap_or(u8::MAX)
}

fn digest(text: &str) -> String {
    fingerprint(text.as_bytes(), KEEPALIVED)
}

/// Returns the digest that a file's checks send: that of the file as `nsctl` wrote it, without the digest itself. Those
/// of release 0.5.0 send none.
pub(crate) fn digest_in(text: &str) -> Option<&str> {
    let (_, rest) = lines_of(text).find_map(|it| it.split_once(HEADER))?;
    let digits = rest.split(|c: char| !c.is_ascii_hexdigit()).next()?;
    (1..=DIGEST_LEN_MAX)
        .contains(&digits.len())
        .then_some(digits)
}

/// Returns the lines that are no comments, without their indentation.
fn lines_of(text: &str) -> impl Iterator<Item = &str> + Clone {
    let lines = text.lines().map(str::trim);
    lines.filter(|it| !it.starts_with(['#', '!']))
}
