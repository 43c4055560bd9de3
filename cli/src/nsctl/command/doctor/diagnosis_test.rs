use std::net::IpAddr;

use hearth_cli::{BroadcastAnswer, Health, TlsFault};
use hearth_wire::Serializer;

use super::super::hosts::OwnName;
use super::*;

/// A server as `--host` makes it: `own_host` is what it was told to listen on.
fn server(registry: &str, own_host: &str) -> State {
    State::Serves(Box::new(Server {
        families: vec![Family::Pyro5, Family::Pyro4],
        registry: registry.into(),
        own_host: Some(own_host.into()),
        is_local_only: hosts::is_local(own_host),
        ..Server::default()
    }))
}

fn place(source: Source, address: &str, ip: [u8; 4], state: State) -> Place {
    Place {
        address: address.parse().expect("an address"),
        sources: vec![source],
        ips: vec![IpAddr::from(ip)],
        state,
    }
}

/// A machine of another lab: 192.0.2.0/24 is reserved for documentation.
const REMOTE: [u8; 4] = [192, 0, 2, 200];
const HERE: [u8; 4] = [127, 0, 0, 1];

fn survey(places: Vec<Place>) -> Survey {
    Survey {
        places,
        broadcast: Broadcast::Answers(Vec::new()),
        broadcast_port: 9091,
        own_name: None,
        ns_host: "localhost".into(),
        uses_tls: false,
        tls_mistake: None,
        is_tls_beyond_nsctl: false,
    }
}

fn answered(mut survey: Survey, uri: &str) -> Survey {
    let from = IpAddr::from(REMOTE);
    survey.broadcast = Broadcast::Answers(vec![BroadcastAnswer {
        uri: uri.into(),
        from,
    }]);
    survey
}

/// Returns the causes of the problems, and all texts.
fn problems(survey: &Survey, has_key: bool) -> (Vec<&'static str>, String) {
    let findings = findings(survey, has_key);
    let text = findings
        .iter()
        .map(|f| format!("{f}\n  {}\n", f.fix))
        .collect();
    let problems = findings.iter().filter(|finding| finding.is_problem());
    (problems.map(|finding| finding.cause).collect(), text)
}

fn nobody() -> State {
    State::Fails(Trouble::NotListening)
}

#[test]
fn healthy_networks_have_no_problems() {
    let local = || {
        place(
            Source::Localhost,
            "localhost:9090",
            HERE,
            server("a", "localhost"),
        )
    };
    let absent = || place(Source::Localhost, "localhost:9090", HERE, nobody());
    let from = Source::Broadcast(REMOTE.into());
    let remote = |source| place(source, "beta:9090", REMOTE, server("a", "beta"));
    let uri = "PYRO:Pyro.NameServer@beta:9090";
    let own_cluster = vec![
        absent(),
        place(
            Source::Given,
            "127.0.0.1:1001",
            HERE,
            server("a", "127.0.0.1"),
        ),
        place(
            Source::Given,
            "127.0.0.1:1002",
            HERE,
            server("a", "127.0.0.1"),
        ),
    ];
    let mut named = survey(vec![absent(), remote(Source::NsHost)]);
    named.ns_host = "beta".into();
    for (case, survey) in [
        ("a server on localhost", survey(vec![local()])),
        (
            "a server in the network",
            answered(survey(vec![absent(), remote(from)]), uri),
        ),
        (
            "a learner on this machine",
            answered(survey(vec![local(), remote(from)]), uri),
        ),
        ("a cluster on this machine", survey(own_cluster)),
        ("a server that NS_HOST names", named),
    ] {
        let (problems, text) = problems(&survey, false);
        assert!(problems.is_empty(), "{case}: {text}");
    }
}

#[test]
fn each_trouble_of_a_server_is_explained_with_its_fix() {
    let fails = |trouble| State::Fails(trouble);
    for (state, has_key, cause, part) in [
        (
            fails(Trouble::Key("message hmac mismatch".into())),
            true,
            "hmac_key",
            "has a different HMAC key",
        ),
        (
            fails(Trouble::Key("hmac key config not symmetric".into())),
            true,
            "hmac_key",
            "Unset PYRO_HMAC_KEY",
        ),
        (
            fails(Trouble::Key("hmac key config not symmetric".into())),
            false,
            "hmac_key",
            "locateNS(hmac_key=...)",
        ),
        (
            fails(Trouble::Denied("denied: reading names".into())),
            false,
            "denied",
            "may = [\"read\"]",
        ),
        (
            fails(Trouble::Serializer {
                refused: Serializer::Pickle,
                accepted: None,
            }),
            false,
            "serializer",
            "PYRO_SERIALIZERS_ACCEPTED",
        ),
        (fails(Trouble::Version(47)), false, "version", "version 47"),
        (
            fails(Trouble::Foreign(Foreign::Tls)),
            false,
            "tls",
            "PYRO_SSL=1",
        ),
        (
            fails(Trouble::Tls(TlsFault::NotTrusted)),
            false,
            "tls",
            "PYRO_SSL_CACERTS",
        ),
        (
            fails(Trouble::Foreign(Foreign::Http)),
            false,
            "no_pyro",
            "a web server",
        ),
        (
            fails(Trouble::OtherFamily(Family::Pyro5)),
            true,
            "family",
            "only Pyro4 can use",
        ),
        (
            fails(Trouble::Busy("no free workers".into())),
            false,
            "busy",
            "--max-connections",
        ),
        (fails(Trouble::Silent), false, "silent", "firewall"),
        (fails(Trouble::Slow), false, "slow", "load"),
        (fails(Trouble::Mute), false, "mute", "ss -ltnp"),
        (fails(Trouble::NoAddress), false, "no_address", "no address"),
        (
            fails(Trouble::NotListening),
            false,
            "not_listening",
            "Start no second server",
        ),
        (
            fails(Trouble::Waiting(Waiting::ForMajority)),
            false,
            "waiting",
            "Start the other nodes",
        ),
        (
            fails(Trouble::Waiting(Waiting::StartingOrStopping)),
            false,
            "waiting",
            "Try again",
        ),
    ] {
        let survey = survey(vec![place(Source::Given, "beta:9090", REMOTE, state)]);
        let (problems, text) = problems(&survey, has_key);
        assert_eq!(problems, [cause], "{text}");
        assert!(text.contains(part) && text.contains("beta:9090"), "{text}");
    }
}

#[test]
fn a_server_on_localhost_is_a_fault_where_its_host_is_named() {
    let local = || {
        place(
            Source::Localhost,
            "localhost:9090",
            HERE,
            server("a", "localhost"),
        )
    };
    let mut survey = survey(vec![
        local(),
        place(Source::NsHost, "alpha:9090", [127, 0, 1, 1], nobody()),
    ]);
    survey.ns_host = "alpha".into();
    let (found, text) = problems(&survey, false);
    assert_eq!(found, ["localhost_only"], "{text}");
    assert!(
        text.contains("Start the name server with `-n alpha`"),
        "{text}"
    );
    survey.own_name = Some(OwnName {
        name: "alpha".into(),
        ips: vec![[127, 0, 1, 1].into()],
        line: Some((2, "127.0.1.1 alpha".into())),
    });
    let (_, text) = problems(&survey, false);
    assert!(text.contains("line 2 (`127.0.1.1 alpha`)"), "{text}");
}

#[test]
fn separate_servers_are_told_apart_from_one_cluster() {
    let local = place(
        Source::Localhost,
        "localhost:9090",
        HERE,
        server("a", "localhost"),
    );
    let from = Source::Broadcast(REMOTE.into());
    let foreign = place(from, "beta:9090", REMOTE, server("b", "beta"));
    let survey = answered(
        survey(vec![local, foreign]),
        "PYRO:Pyro.NameServer@beta:9090",
    );
    let (found, text) = problems(&survey, false);
    assert_eq!(found, ["registries"]);
    assert!(
        text.contains("that names no host uses localhost:9090"),
        "{text}"
    );
}

#[test]
fn a_second_registry_is_reported_with_the_one_that_programs_use() {
    for (ns_host, address, ip) in [
        ("beta", "beta:9090", REMOTE),
        ("localhost", "localhost:9200", HERE),
    ] {
        let mut survey = survey(vec![
            place(
                Source::Localhost,
                "localhost:9100",
                HERE,
                server("a", "localhost"),
            ),
            place(Source::NsHost, address, ip, server("b", ns_host)),
        ]);
        survey.ns_host = ns_host.into();
        let (found, text) = problems(&survey, false);
        assert_eq!(found, ["registries"], "{text}");
        assert!(
            text.contains(&format!("names no host uses {address}")),
            "{text}"
        );
    }
}

#[test]
fn servers_on_all_interfaces_are_compared_by_their_addresses() {
    let at = |ips: &[u8]| {
        let mut state = server("PYRO:Pyro.NameServer@0.0.0.0:9090", "0.0.0.0");
        if let State::Serves(server) = &mut state {
            let ip = |last: &u8| IpAddr::from([192, 0, 2, *last]);
            server.registry_ips = ips.iter().map(ip).collect();
        }
        place(Source::Given, "beta:9090", REMOTE, state)
    };
    for (places, expected) in [
        (vec![at(&[1, 2]), at(&[2])], 1),
        (vec![at(&[1]), at(&[2]), at(&[2, 1])], 1),
        (vec![at(&[1]), at(&[2])], 2),
    ] {
        let mut survey = survey(places);
        survey.tell_registries_apart();
        let registries = survey.serving().map(|(_, server)| &server.registry);
        assert_eq!(registries.collect::<BTreeSet<_>>().len(), expected);
    }
}

#[test]
fn an_unanswered_broadcast_is_a_fault_where_nothing_else_leads_to_the_server() {
    let absent = place(Source::Localhost, "localhost:9090", HERE, nobody());
    let given = place(Source::Given, "beta:9090", REMOTE, server("a", "beta"));
    let mut survey = survey(vec![absent, given]);
    let (found, text) = problems(&survey, false);
    assert_eq!(found, ["broadcast"]);
    assert!(
        text.contains("PYRO_NS_HOST=beta") && text.contains("UDP port 9091"),
        "{text}"
    );
    survey.places.truncate(1);
    let (found, text) = problems(&survey, false);
    assert_eq!(found, ["not_found"]);
    assert!(text.contains("none at localhost:9090"), "{text}");
    let answered = answered(survey, "rubbish");
    assert_eq!(problems(&answered, false).0, ["broadcast_answer"]);
}

#[test]
fn programs_and_server_must_agree_about_tls() {
    let mut plain = survey(vec![place(
        Source::Localhost,
        "localhost:9090",
        HERE,
        server("a", "localhost"),
    )]);
    plain.uses_tls = true;
    assert_eq!(problems(&plain, false).0, ["tls"]);
    if let State::Serves(server) = &mut plain.places[0].state {
        server.speaks_tls = true;
    }
    assert!(problems(&plain, false).0.is_empty());
    let tls = State::Fails(Trouble::Foreign(Foreign::Tls));
    let mut both = survey(vec![place(Source::Localhost, "localhost:9090", HERE, tls)]);
    both.uses_tls = true;
    both.tls_mistake = Some("cannot read ca.pem".into());
    let (found, text) = problems(&both, false);
    assert_eq!(found, ["tls"], "{text}");
    assert!(text.contains("cannot read ca.pem"), "{text}");
}

#[test]
fn an_unhealthy_cluster_is_reported_with_its_reason() {
    let mut state = server("a", "localhost");
    if let State::Serves(server) = &mut state {
        let finding = serde_json::json!({"kind": "unreachable", "severity": "error", "text": "node 3 does not answer"});
        server.health = Some(Health {
            ready: true,
            leader: Some(1),
            findings: vec![serde_json::from_value(finding).expect("a finding")],
            ..Health::default()
        });
    }
    let survey = survey(vec![place(
        Source::Localhost,
        "localhost:9090",
        HERE,
        state,
    )]);
    let (found, text) = problems(&survey, false);
    assert_eq!(found, ["cluster"]);
    assert!(text.contains("node 3 does not answer"), "{text}");
}
