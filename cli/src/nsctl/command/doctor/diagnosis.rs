//! The findings about name servers, as pure functions of the facts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use hearth_cli::Address;
use hearth_wire::Family;
use hearth_wire::frame::Foreign;

use super::failover;
use super::finding::{Finding, excerpt, some_of};
use super::hosts;
use super::readiness::Waiting;
use super::server::{Server, State, Trouble};
use super::survey::{Broadcast, Place, Source, Survey, address_of};
use crate::nsctl::failure::tls_hint;

/// The way to serve a further network. Binding a server to its address in that network would take it off the first one.
const ALL_ADDRESSES_FIX: &str = "let it listen on all addresses of its machine. For a cluster, put `host = \"0.0.0.0\"` under \
    `[settings]` in cluster.toml, and run `nsctl cluster apply`. Restart a single server with `-n 0.0.0.0`.";

/// The way out for a machine that cannot send Pyro's broadcast, as happens without a default route.
const UNSENT_BROADCAST_FIX: &str = "If this machine has no default route, set PYRO_BROADCAST_ADDRS to the broadcast address of \
    its network, which `ip address` shows as `brd`. PYRO_NS_HOST alone does not help, because Pyro gives up before it tries that host.";

/// Judges the facts.
pub(super) fn findings(survey: &Survey, has_key: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    for place in &survey.places {
        findings.extend(place_finding(survey, place, has_key));
    }
    findings.extend(registries(survey));
    findings.extend(clusters(survey));
    findings.extend(tls(survey));
    findings.extend(broadcast(survey));
    findings.extend(own_name(survey));
    findings.extend(failover::findings(survey, first_found(survey)));
    findings.extend(nothing_found(survey, &findings));
    // Several places may be one server.
    let mut known = Vec::new();
    findings.retain(|finding| {
        let is_new = !known.contains(finding);
        known.push(finding.clone());
        is_new
    });
    findings
}

/// Returns the place as its user knows it.
fn label(place: &Place) -> String {
    let address = &place.address;
    match place.answerer() {
        _ if place.is_from(Source::NsHost) => format!("{address} (PYRO_NS_HOST)"),
        Some(from) => format!("{address} (in the broadcast answer of {from})"),
        None => address.to_string(),
    }
}

fn place_finding(survey: &Survey, place: &Place, has_key: bool) -> Vec<Finding> {
    match &place.state {
        State::Serves(server) => {
            let mut findings: Vec<_> = server
                .troubles
                .iter()
                .filter_map(|(family, trouble)| {
                    let programs = format!("{family} programs");
                    explain(&programs, &label(place), trouble, has_key)
                })
                .collect();
            findings.extend(trapped_server(survey, place, server));
            findings.extend(server.was_slow.then(|| slow_server(place)));
            findings
        }
        // Another finding says why this environment cannot use TLS.
        State::Fails(Trouble::Foreign(Foreign::Tls)) if survey.tls_mistake.is_some() => Vec::new(),
        State::Fails(Trouble::NotListening) => not_listening(survey, place).into_iter().collect(),
        State::Fails(Trouble::Waiting(waiting)) => vec![waiting_node(survey, place, *waiting)],
        State::Fails(trouble) => explain("Programs", &label(place), trouble, has_key)
            .map(|finding| with_second_network(finding, place, trouble))
            .into_iter()
            .collect(),
    }
}

/// Adds the advice for a second network if a server's answer to the broadcast arrives here from one address, and names
/// another that this machine cannot reach.
fn with_second_network(finding: Finding, place: &Place, trouble: &Trouble) -> Finding {
    let is_out_of_reach = matches!(
        trouble,
        Trouble::NoAddress | Trouble::Silent | Trouble::Unreachable(_)
    );
    match place.answerer() {
        Some(from) if is_out_of_reach && !place.ips.contains(&from) => Finding {
            fix: format!(
                "If this machine reaches that server only at {from}, {ALL_ADDRESSES_FIX} Otherwise: {}",
                finding.fix
            ),
            ..finding
        },
        _ => finding,
    }
}

fn slow_server(place: &Place) -> Finding {
    Finding::warning(
        "slow",
        format!(
            "{} answered only at the second attempt, after a timeout.",
            label(place)
        ),
        "If that happens again, check the load of both machines, and the network between them.",
    )
}

/// Judges a port at which nobody listens. That is no fault on localhost, where programs only try their luck.
fn not_listening(survey: &Survey, place: &Place) -> Option<Finding> {
    if !place.is_named() {
        return None;
    }
    let label = label(place);
    if let Some(from) = place.answerer() {
        return Some(Finding::problem(
            "broadcast_answer",
            format!(
                "The name server at {from} answers broadcasts, but refuses connections at the address that it gives: {label}."
            ),
            format!(
                "Open that server's TCP port in its firewall. If it is open, {ALL_ADDRESSES_FIX}"
            ),
        ));
    }
    let local = survey
        .serving()
        .find(|(other, _)| other.is_from(Source::Localhost));
    let host = match &place.address {
        Address::Tcp { host, .. } => host.as_str(),
        Address::Unix(path) => {
            return Some(Finding::problem(
                "not_listening",
                format!(
                    "No name server listens at the unix socket {}.",
                    path.display()
                ),
                closed_port_fix(survey, place),
            ));
        }
    };
    let own_trap = survey.own_name.as_ref().filter(|own| own.is_trap());
    let is_own_trap = own_trap.is_some_and(|own| own.name.eq_ignore_ascii_case(host));
    Some(match local {
        Some((local, server)) if place.is_here() && server.is_local_only => {
            let hosts_fix = match own_trap {
                Some(own) if is_own_trap => format!("{} Then start", own.fix()),
                _ => "Start".to_owned(),
            };
            Finding::problem(
                "localhost_only",
                format!(
                    "{label} is an address of this machine, but its name server listens on localhost only ({}), which \
                     is the default of all Pyro name servers. Programs that use this address do not find it.",
                    local.address
                ),
                format!("{hosts_fix} the name server with `-n {host}`."),
            )
        }
        _ if has_server_at_other_address(survey, place) => Finding::problem(
            "not_listening",
            format!(
                "{label} refuses connections. A name server runs on that machine, but listens at another of its \
                 addresses, or its firewall rejects this one."
            ),
            format!(
                "Start no second server. To use the one that runs at this address too, {ALL_ADDRESSES_FIX}"
            ),
        ),
        _ => Finding::problem(
            "not_listening",
            format!(
                "{label} refuses connections: either no name server listens at this address, or a cluster node there \
                 waits for a majority, and keeps its port closed until then."
            ),
            closed_port_fix(survey, place),
        ),
    })
}

/// Returns true if the machine of `place` has a name server with the same port, which was found in another way.
fn has_server_at_other_address(survey: &Survey, place: &Place) -> bool {
    let mut same_port = survey.places.iter().filter(|it| it.port() == place.port());
    same_port.any(|other| {
        let serves_here = other.is_here() && matches!(other.state, State::Serves(_));
        let is_answerer = |ip: &IpAddr| other.is_from(Source::Broadcast(*ip));
        (place.is_here() && serves_here) || place.ips.iter().any(is_answerer)
    })
}

/// Returns the advice for a closed port at which no node has answered. Starting a server comes last, because that does harm
/// if a node waits there.
fn closed_port_fix(survey: &Survey, place: &Place) -> String {
    let node_fix = "If that machine has a cluster node, read its log, and start the nodes that are down. Start no second \
        server: it would take the node's port.";
    if survey.places.iter().any(Place::is_waiting) {
        return node_fix.to_owned();
    }
    let (address_fix, options) = match &place.address {
        Address::Tcp { .. } => (
            format!(
                "Otherwise, check the port. If a server runs there at another address, or on localhost only as by \
                 default, {ALL_ADDRESSES_FIX}"
            ),
            "-n 0.0.0.0".to_owned(),
        ),
        Address::Unix(path) => (
            "Otherwise, check the path.".to_owned(),
            format!("-u {}", path.display()),
        ),
    };
    if survey.has_serving_cluster() {
        return format!("{node_fix} {address_fix}");
    }
    format!(
        "{node_fix} {address_fix} If you have no name server, start one there with `hearthd {options}`."
    )
}

/// Judges a node that runs and keeps its Pyro port closed.
fn waiting_node(survey: &Survey, place: &Place, waiting: Waiting) -> Finding {
    // One node answers at several addresses of this machine. Equal findings are reported once.
    let node = match place.port() {
        Some(port) if place.is_here() => format!("The node at port {port} of this machine"),
        _ => format!("The node at {}", label(place)),
    };
    let (text, fix) = match waiting {
        Waiting::ForMajority => (
            format!(
                "{node} is running, and waits for a majority of its cluster. It opens its Pyro port only then."
            ),
            "Start the other nodes. Start no second server: it would take this node's port. If the others run, this \
             node's log says what it waits for.",
        ),
        Waiting::StartingOrStopping => (
            format!("{node} is starting or stopping, so its Pyro port is closed."),
            "Try again in a moment, and start no second server. If this lasts, read the node's log.",
        ),
    };
    let waits_here = |other: &&Place| other.is_here() && other.is_waiting();
    let mut local_places = survey.places.iter().filter(waits_here);
    let is_needed = place.is_named() || local_places.any(Place::is_named);
    // Programs that do not name this node go on to one that serves.
    match is_needed || !survey.has_serving_cluster() {
        true => Finding::problem("waiting", text, fix),
        false => Finding::warning("waiting", text, fix),
    }
}

/// Explains why programs cannot use a server. `who` begins the sentence: `Programs`, `Pyro4 programs`.
fn explain(who: &str, label: &str, trouble: &Trouble, has_key: bool) -> Option<Finding> {
    let (cause, text, fix) = match trouble {
        Trouble::NotListening | Trouble::Waiting(_) => return None,
        Trouble::NoAddress => (
            "no_address",
            format!("{who} cannot find {label}: the host name has no address on this machine."),
            format!("Correct the name, or add it to DNS or {}.", hearth_net::platform::HOSTS_FILE),
        ),
        Trouble::Silent => (
            "silent",
            format!("{label} does not answer at all: its machine is off, or a firewall drops connections."),
            "Check the machine, and open the name server's TCP port (9090) in its firewall.".to_owned(),
        ),
        Trouble::Mute => (
            "mute",
            format!("{label} accepts connections, but no name server answers there: it hangs, or another program has the port."),
            "On that machine, `ss -ltnp` shows the program; restart the name server, or correct the port.".to_owned(),
        ),
        Trouble::Slow => (
            "slow",
            format!("{label} needs seconds for each answer, which is too slow to examine it."),
            "Check the load of both machines, and the network between them.".to_owned(),
        ),
        Trouble::Unreachable(reason) => (
            "unreachable",
            format!("{who} cannot reach {label}: {reason}."),
            "Check the address and the network of this machine.".to_owned(),
        ),
        Trouble::Foreign(Foreign::Tls) => (
            "tls",
            format!("The server at {label} speaks TLS only, and programs in this environment do not."),
            "Set PYRO_SSL=1 and PYRO_SSL_CACERTS for your programs, or let the server accept both (hearthd --tls \
             optional)."
                .to_owned(),
        ),
        Trouble::Foreign(found) => (
            "no_pyro",
            format!(
                "The server at {label} is not a Pyro name server{}.",
                if *found == Foreign::Http { ", but a web server" } else { "" }
            ),
            "Correct the port, or move one of the two servers to a different port.".to_owned(),
        ),
        Trouble::OtherFamily(spoken) => other_family(label, *spoken, has_key),
        Trouble::Version(version) => (
            "version",
            format!(
                "The server at {label} speaks version {version} of Pyro's protocol; current programs speak {} (Pyro4) \
                 or {} (Pyro5).",
                Family::Pyro4.version(),
                Family::Pyro5.version()
            ),
            "Upgrade Pyro on that machine, or run hearthd there.".to_owned(),
        ),
        Trouble::Tls(fault) if fault.may_be_own_limit() => (
            "tls",
            format!("nsctl cannot examine {label} with TLS, though programs may be able to use it: {fault}."),
            sentence(&tls_hint(fault)),
        ),
        Trouble::Tls(fault) => (
            "tls",
            format!("{who} cannot use {label} with TLS. They get the error \"{fault}\"."),
            sentence(&tls_hint(fault)),
        ),
        Trouble::Key(reason) => key(who, label, reason, has_key),
        Trouble::Denied(reason) => (
            "denied",
            format!("{who} on this machine may not look up names at {label}. It answers \"{reason}\"."),
            "On the server's machine, add a rule for this address with may = [\"read\"] at the beginning of the access file, \
             and send SIGHUP to hearthd. `nsctl access check --access FILE ADDRESS read` shows which rule decides."
                .to_owned(),
        ),
        Trouble::Serializer { refused, accepted } => {
            let name = refused.name();
            let server_fix = format!("add {name} to the server's PYRO_SERIALIZERS_ACCEPTED");
            (
                "serializer",
                format!("{who} in this environment use the serializer {name}, which {label} does not accept."),
                match accepted {
                    Some(accepted) => format!("Set PYRO_SERIALIZER={} for them, or {server_fix}.", accepted.name()),
                    None => sentence(&server_fix),
                },
            )
        }
        Trouble::Busy(reason) => (
            "busy",
            format!("{who} cannot connect to {label}, because all its connections are in use: {reason}."),
            "Release proxies that are no longer used (_pyroRelease() or a `with` block), or raise the limit: \
             --max-connections of hearthd, PYRO_THREADPOOL_SIZE of pyro4-ns and pyro5-ns."
                .to_owned(),
        ),
        Trouble::Other(reason) => (
            "refused",
            format!("{who} cannot use {label}: {reason}."),
            "The server's log has the reason.".to_owned(),
        ),
    };
    Some(Finding::problem(cause, text, fix))
}

/// Makes a sentence of a hint.
pub(super) fn sentence(hint: &str) -> String {
    let (first, rest) = hint.split_at_checked(1).unwrap_or((hint, ""));
    format!("{}{rest}.", first.to_uppercase())
}

fn other_family(label: &str, spoken: Family, has_key: bool) -> (&'static str, String, String) {
    let text = format!("The server at {label} is for {spoken} programs only.");
    let fix = match has_key {
        true => {
            "This environment has an HMAC key, which only Pyro4 can use: unset it, or use a server for Pyro4."
        }
        false => "Use a name server of the other family, or hearthd, which serves both.",
    };
    ("family", text, fix.to_owned())
}

fn key(who: &str, label: &str, reason: &str, has_key: bool) -> (&'static str, String, String) {
    let text = match (has_key, reason.contains("mismatch")) {
        (false, _) => {
            format!("{label} requires an HMAC key, and there is none in this environment.")
        }
        (true, true) => format!("{label} has a different HMAC key from this environment."),
        (true, false) => format!("{label} has no HMAC key, but this environment has one."),
    };
    let fix = match has_key && !reason.contains("mismatch") {
        true => "Unset PYRO_HMAC_KEY here, or start the server with the same key.".to_owned(),
        false => format!(
            "{who} need the server's key: Pyro4.locateNS(hmac_key=...), and PYRO_HMAC_KEY for nsctl and pyro4-nsc. Pyro5 \
             has no keys and needs a server without one."
        ),
    };
    ("hmac_key", text, fix)
}

/// Judges a server that was told to listen at a name which means this machine only.
fn trapped_server(survey: &Survey, place: &Place, server: &Server) -> Option<Finding> {
    let own_host = server.own_host.as_deref()?;
    let is_trapped = server.is_local_only
        && !hosts::is_local(own_host)
        && matches!(place.address, Address::Tcp { .. });
    let own_name = survey
        .own_name
        .as_ref()
        .filter(|own| own.name.eq_ignore_ascii_case(own_host));
    is_trapped.then(|| {
        Finding::problem(
            "hosts_file",
            format!(
                "The name server on this machine was told to listen at '{own_host}', but here this name has the address \
                 {}, so other machines cannot reach it.",
                own_name.map_or_else(|| "of localhost".to_owned(), |own| some_of(&own.ips, 2)),
            ),
            match own_name {
                Some(own) => format!("{} Then start the name server again.", own.fix()),
                None => format!("Give '{own_host}' an address in the network, or start the server with an address."),
            },
        )
    })
}

/// Judges name servers that do not know each other's names.
fn registries(survey: &Survey) -> Option<Finding> {
    let mut registries: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    // A node that has not joined its cluster yet cannot tell which registry it belongs to.
    for (place, server) in survey
        .serving()
        .filter(|(_, server)| !server.registry.is_empty())
    {
        registries
            .entry(&server.registry)
            .or_default()
            .push(label(place));
    }
    if registries.len() < 2 {
        return None;
    }
    let servers: Vec<String> = registries
        .values()
        .map(|labels| some_of(labels, 3))
        .collect();
    let used = match first_found(survey) {
        Some(place) if place.answerer().is_some() && !place.is_from(Source::Localhost) => {
            " A program here that names no host uses the first that answers its broadcast, even if PYRO_NS_HOST names \
             another one."
                .to_owned()
        }
        Some(place) => format!(" A program here that names no host uses {}.", label(place)),
        None => String::new(),
    };
    Some(Finding::problem(
        "registries",
        format!(
            "There are {} separate name servers, and none knows the names of the others: {}.{used}",
            registries.len(),
            servers.join("; ")
        ),
        "Stop the server that is not needed; `nsctl import` copies its names first. If all are needed, name the host in \
         each program: locate_ns(HOST), PYRONAME:name@HOST.",
    ))
}

/// Returns the place whose name server a program without arguments uses.
fn first_found(survey: &Survey) -> Option<&Place> {
    let rank = |place: &Place| match place.is_from(Source::Localhost) {
        // Programs know nothing of the port that -p gave to the other local places.
        false if place.is_from(Source::NsHost) && hosts::is_local(&survey.ns_host) => 0,
        true => 1,
        false if place.answerer().is_some() => 2,
        false => 3,
    };
    let searched = survey.serving().map(|(place, _)| place);
    searched
        .filter(|place| survey.is_searched(place))
        .min_by_key(|place| rank(place))
}

fn clusters(survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut told = BTreeSet::new();
    for (place, server) in survey.serving() {
        for (text, is_problem) in server.health.iter().flat_map(complaints) {
            // All nodes of a cluster report the same node that is missing.
            if !told.insert((&server.registry, text.clone())) {
                continue;
            }
            let (place, fix) = (
                label(place),
                "`nsctl cluster health` has the whole text, and `nsctl cluster status` the state of each node.",
            );
            findings.push(match is_problem {
                true => Finding::problem(
                    "cluster",
                    format!("The cluster of {place} is not healthy: {text}."),
                    fix,
                ),
                false => Finding::note(
                    "cluster",
                    format!("In the cluster of {place}, {text}."),
                    fix,
                ),
            });
        }
        let members = server.status.iter().flat_map(|status| &status.members);
        let versions = BTreeSet::from_iter(members.filter_map(|m| m.version.as_deref()));
        if versions.len() > 1 {
            findings.push(Finding::note(
                "cluster_versions",
                format!(
                    "The nodes of the cluster run different versions: {}.",
                    Vec::from_iter(versions).join(", ")
                ),
                "Upgrade the others, one at a time.",
            ));
        }
    }
    findings
}

fn tls(survey: &Survey) -> Option<Finding> {
    if let Some(reason) = &survey.tls_mistake {
        if survey.is_tls_beyond_nsctl {
            return Some(Finding::problem(
                "tls",
                format!(
                    "nsctl cannot examine servers with TLS, though programs may be able to use them: {reason}."
                ),
                "Give nsctl a key that it can read (--tls-cert, --tls-key).",
            ));
        }
        return Some(Finding::problem(
            "tls",
            format!("Programs in this environment cannot connect with TLS (PYRO_SSL): {reason}."),
            "Correct PYRO_SSL_CACERTS, PYRO_SSL_CLIENTCERT and PYRO_SSL_CLIENTKEY, or the files that they name.",
        ));
    }
    let is_plain = |(place, server): &(&Place, &Server)| {
        !server.speaks_tls && matches!(place.address, Address::Tcp { .. })
    };
    let plain = survey.serving().filter(is_plain);
    let plain: Vec<String> = plain.map(|(place, _)| label(place)).collect();
    (survey.uses_tls && !plain.is_empty()).then(|| {
        Finding::problem(
            "tls",
            format!(
                "Programs in this environment speak TLS (PYRO_SSL), and this name server does not: {}.",
                some_of(&plain, 3)
            ),
            "Give the server a certificate (nsctl cluster update, or hearthd --tls-cert). If you do not want TLS, unset PYRO_SSL for your programs.",
        )
    })
}

/// Returns the first sentence of each reason and alarm, with true if it makes the cluster unhealthy.
fn complaints(health: &hearth_cli::Health) -> Vec<(String, bool)> {
    let complaint = |it: hearth_admin::findings::Finding| {
        let start = if it.is_pending() {
            "it is not known yet "
        } else {
            ""
        };
        let sentence = it.text.split(". ").next().unwrap_or_default();
        (excerpt(&format!("{start}{sentence}")), it.is_error())
    };
    Vec::from_iter(health.findings.iter().cloned().map(complaint))
}

/// Judges the answers to the broadcast, or their absence although there is a server for other machines.
fn broadcast(survey: &Survey) -> Vec<Finding> {
    let port = survey.broadcast_port;
    let reason = match &survey.broadcast {
        Broadcast::Off => return Vec::new(),
        Broadcast::Failed(reason) => format!("This machine cannot send broadcasts ({reason})"),
        Broadcast::Answers(answers) if answers.is_empty() => {
            format!("No server answers the broadcast on UDP port {port}")
        }
        Broadcast::Answers(answers) => {
            let unusable = answers
                .iter()
                .filter(|answer| address_of(&answer.uri, 0).is_none());
            return unusable
                .map(|answer| {
                    Finding::problem(
                        "broadcast_answer",
                        format!("{} answers broadcasts with '{}', which is not a URI.", answer.from, answer.uri),
                        "Find the program on that machine and stop it: Pyro programs fail with its answer.",
                    )
                })
                .collect();
        }
    };
    let shared = survey.serving().find(|(_, server)| !server.is_local_only);
    // Programs beside a proxy or a learner need no broadcast, and PYRO_NS_HOST would lead them past it.
    let has_helper = survey.serving().any(|(place, server)| {
        survey.is_searched(place) && failover::helper(place, server).is_some()
    });
    let Some((place, server)) = shared.filter(|_| !has_helper) else {
        return Vec::new();
    };
    let floating = failover::floating_address(server).map(|it| it.to_string());
    let host = match (&floating, &place.address) {
        (Some(floating), _) => floating.as_str(),
        (None, Address::Tcp { host, .. }) if !hosts::is_local(host) => host.as_str(),
        _ => "HOST",
    };
    let label = label(place);
    if let Broadcast::Failed(_) = survey.broadcast {
        return vec![unsent_broadcast(survey, &reason, &label, host)];
    }
    let is_one_of_several = floating.is_none()
        && server
            .status
            .as_ref()
            .is_some_and(|it| it.members.len() > 1);
    let (start, proviso) = match is_one_of_several {
        true => (
            format!(
                "Run `hearth-ns proxy {host}` on each machine with programs, and leave PYRO_NS_HOST unset. Or set"
            ),
            ", which makes them depend on that node",
        ),
        false => ("Set".to_owned(), ""),
    };
    let fix = format!(
        "{start} PYRO_NS_HOST={host} for programs on other machines than the server's, or call locate_ns(\"{host}\"){proviso}. For the \
         broadcast to work, the server must run without -x, in the same network, and UDP port {port} must be open in \
         its firewall."
    );
    vec![if first_found(survey).is_some() {
        Finding::note(
            "broadcast",
            format!(
                "{reason}, although a name server runs at {label}. Programs need its host name, and those that get it \
                 from PYRO_NS_HOST alone search for two seconds first."
            ),
            fix,
        )
    } else {
        Finding::problem(
            "broadcast",
            format!(
                "{reason}, although a name server runs at {label}. Programs that do not name its host fail with \
                 \"Failed to locate the nameserver\"."
            ),
            fix,
        )
    }]
}

/// Judges a broadcast that this machine cannot send, although the server at `label` serves other machines as `host`.
fn unsent_broadcast(survey: &Survey, reason: &str, label: &str, host: &str) -> Finding {
    let fix = format!("{UNSENT_BROADCAST_FIX} Programs can also call locate_ns(\"{host}\").");
    match first_found(survey) {
        Some(_) => Finding::note(
            "broadcast",
            format!("{reason}. Programs need none as long as a name server runs on this machine."),
            fix,
        ),
        None => Finding::problem(
            "broadcast",
            format!(
                "{reason}, although a name server runs at {label}. Programs that do not name its host fail with that error."
            ),
            fix,
        ),
    }
}

/// Mentions a hosts file that will be a trap for servers on this machine.
fn own_name(survey: &Survey) -> Option<Finding> {
    let own = survey.own_name.as_ref().filter(|own| own.is_trap())?;
    Some(Finding::note(
        "hosts_file",
        format!(
            "On this machine, its own name '{}' has the address {}. Servers that listen at this name are reachable from \
             this machine only.",
            own.name,
            some_of(&own.ips, 2)
        ),
        format!(
            "No action is needed if programs on other machines call no objects here. Otherwise: {}",
            own.fix()
        ),
    ))
}

fn nothing_found(survey: &Survey, findings: &[Finding]) -> Option<Finding> {
    let is_explained = findings.iter().any(Finding::is_problem);
    let is_tls =
        |place: &Place| matches!(place.state, State::Fails(Trouble::Foreign(Foreign::Tls)));
    if is_explained || survey.serving().next().is_some() || survey.places.iter().any(is_tls) {
        return None;
    }
    let here = survey
        .places
        .iter()
        .filter(|place| place.is_from(Source::Localhost));
    let here: Vec<&Address> = here.map(|place| &place.address).collect();
    let fix = "If you have a cluster, start the nodes that are down, and start no second server; `nsctl -n HOST doctor` asks a \
         node whether it waits. If a server runs at another port or host, tell your programs: PYRO_NS_PORT=9100, \
         PYRO_NS_HOST=neptune. If you have no name server, start one with `hearthd`, or with `hearthd -n 0.0.0.0` if \
         other machines need it.";
    let fix = match survey.broadcast {
        Broadcast::Failed(_) => format!("{fix} {UNSENT_BROADCAST_FIX}"),
        _ => fix.to_owned(),
    };
    Some(Finding::problem(
        "not_found",
        format!(
            "No name server answers: none at {}, and {}. Either none runs, or the nodes of a cluster wait for a majority, \
             and answer no Pyro program until then.",
            some_of(&here, 2),
            match &survey.broadcast {
                Broadcast::Off =>
                    "this environment sends no broadcasts, because it prefers IPv6".to_owned(),
                Broadcast::Failed(reason) =>
                    format!("the network carries no broadcasts ({reason})"),
                Broadcast::Answers(_) => {
                    format!(
                        "none answers the broadcast on UDP port {}",
                        survey.broadcast_port
                    )
                }
            }
        ),
        fix,
    ))
}

#[cfg(test)]
#[path = "diagnosis_test.rs"]
mod tests;
