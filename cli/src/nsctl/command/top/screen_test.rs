//! Tests of the view at several sizes, with hostile names and without a server.

use std::time::{Duration, Instant, SystemTime};

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use hearth_cli::{Change, Health, Record};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use serde_json::{Value as Json, json};

use super::canvas::lines;
use super::finder::Names;
use super::reporter::{Loss, News, Report, Survey};
use super::screen::draw;
use super::state::{Deed, State};

/// Names that would harm a terminal, or the eyes of its user.
const HOSTILE: [&str; 6] = [
    "\u{1b}[2J\u{1b}]0;owned\u{7}",
    "line\nbreak\r\tand\0more",
    "\u{9b}31mred",
    "invoice\u{202e}gpj.exe",
    "la\u{200b}mp",
    "e\u{301}\u{301}\u{301}\u{301}\u{301}\u{301}\u{301}\u{301}",
];

fn member(id: u64, role: Option<&str>) -> Json {
    json!({
        "id": id,
        "peer_addr": format!("host{id}:9092"),
        "ns_addr": role.map(|_| format!("host{id}:9090")),
        "role": role,
        "voter": true,
        "term": 7,
        "last_applied": 81_552,
        "lag": 0,
        "name_count": 12_431,
        "version": "0.1.0",
        "disk_free": 12_345_678_901_u64,
        "ready": role.is_some(),
        "reachable": role.is_some(),
    })
}

fn survey(news: News) -> Survey {
    let members = [
        member(3, None),
        member(1, Some("leader")),
        member(2, Some("follower")),
    ];
    let status =
        json!({"cluster": "lab", "answered_by": 2, "leader": 1, "term": 7, "members": members});
    Survey {
        at: Instant::now(),
        address: "host2:9090".to_owned(),
        status: serde_json::from_value(status).expect("a status"),
        health: Health {
            healthy: true,
            ready: true,
            leader: Some(1),
            voters: 3,
            voters_ready: 2,
            ..Health::default()
        },
        news,
    }
}

fn change(number: usize, name: &str) -> Change {
    Change {
        revision: format!("{number}.0"),
        event: "register".to_owned(),
        name: name.to_owned(),
        uri: format!("PYRO:{name}@h:1"),
        metadata: Vec::new(),
    }
}

fn found(names: &[&str]) -> Names {
    let changed_at = SystemTime::now() - Duration::from_secs(11_000);
    let found = |name: &&str| {
        let record = serde_json::json!({
            "name": name,
            "uri": format!("PYRO:{name}@h:1"),
            "metadata": [format!("tag{name}")],
            "revision": "5.0",
            "created": "4.0",
            "health": "unknown",
            "changed_at": humantime::format_rfc3339_seconds(changed_at).to_string(),
        });
        serde_json::from_value::<Record>(record).expect("a record")
    };
    Names {
        names: names.iter().map(found).collect(),
        total: names.len() as u64,
        total_is_exact: true,
        registered: 12_431,
        is_searching: false,
    }
}

fn state(names: &[&str]) -> State {
    let news = News {
        revision: Some("81552.3".to_owned()),
        changes: (0..)
            .zip(names)
            .map(|(number, name)| change(number, name))
            .collect(),
        has_gap: false,
        is_history: true,
    };
    let mut state = State::new(vec!["nsctl".to_owned()], true, String::new(), survey(news));
    state.take(Report::Names(Ok(found(names))), Instant::now());
    state
}

fn press(state: &mut State, code: KeyCode) -> Option<Deed> {
    state.press(KeyEvent::new(code, KeyModifiers::NONE))
}

fn type_in(state: &mut State, text: &str) {
    for character in text.chars() {
        press(state, KeyCode::Char(character));
    }
}

/// Draws the state as a terminal of this size would show it, and checks what must hold for every view.
fn shown(state: &State, width: u16, height: u16) -> Vec<String> {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("memory");
    let draw = |frame: &mut ratatui::Frame<'_>| {
        draw(state, Instant::now(), frame.buffer_mut());
    };
    terminal.draw(draw).expect("memory");
    let buffer = terminal.backend().buffer();
    for cell in buffer.content() {
        assert!(!cell.symbol().contains(char::is_control), "{cell:?}");
        assert!(
            !cell.symbol().contains(['\u{202e}', '\u{200b}']),
            "{cell:?}"
        );
        assert!(cell.symbol().chars().count() <= 5, "{cell:?}");
        assert_eq!(cell.bg, ratatui::style::Color::Reset);
    }
    lines(buffer)
}

#[track_caller]
fn assert_has(lines: &[String], texts: &[&str]) {
    for text in texts {
        let has = lines.iter().any(|line| line.contains(text));
        assert!(has, "no {text:?} in\n{}", lines.join("\n"));
    }
}

#[test]
fn each_size_shows_what_matters() {
    let state = state(&["lab.lamp", "lab.shutter"]);
    let medium = shown(&state, 80, 24);
    assert_has(
        &medium,
        &[
            "healthy",
            "cluster lab, as seen by node 2 (host2:9090), revision 81552.3",
            "ADDRESS",
            "VERSION",
            "81,552",
            "12.35 GB",
            "unreachable",
            "12,431 names",
            "lab.lamp     h:1 ",
            "taglab.lamp",
            " 3h ",
            "register lab.shutter",
            "q quit",
        ],
    );
    let ids: Vec<&str> = medium[3..6].iter().map(|line| line.trim_start()).collect();
    for (line, id) in ids.iter().zip(["1 ", "2 ", "3 "]) {
        assert!(line.starts_with(id), "{ids:?}");
    }
    assert_has(
        &shown(&state, 40, 20),
        &["as seen by node 2", "follower", "lab.lamp", "? help"],
    );
    let wide = shown(&state, 160, 50);
    let beside = |line: &String| line.contains("NAME") && line.contains("CHANGE");
    assert!(wide.iter().any(beside), "{}", wide.join("\n"));
    for (width, height) in [(1, 1), (5, 3), (80, 5), (20, 60), (300, 2)] {
        shown(&state, width, height);
    }
}

#[test]
fn hostile_names_are_shown_as_text_everywhere() {
    let long = "灯".repeat(5_000);
    let names = [&HOSTILE[..], &[long.as_str()]].concat();
    let mut state = state(&names);
    for (width, height) in [(80, 24), (40, 20), (160, 50)] {
        assert_has(&shown(&state, width, height), &[r"\u{1b}[2J"]);
    }
    for _ in &names {
        press(&mut state, KeyCode::Enter);
        assert_has(&shown(&state, 80, 24), &["name  "]);
        press(&mut state, KeyCode::Esc);
        press(&mut state, KeyCode::Down);
    }
    state.take(Report::Names(Err(HOSTILE.concat())), Instant::now());
    let reasons = vec![HOSTILE.concat()];
    let next = HOSTILE.concat();
    let loss = Loss {
        reasons,
        next,
        tries_members: true,
    };
    state.take(Report::Loss(loss), Instant::now());
    shown(&state, 80, 24);
}

#[test]
fn a_lost_server_leaves_what_was_known() {
    let mut state = state(&["lab.lamp"]);
    let loss = Loss {
        reasons: vec!["host2:9090: connection refused".to_owned()],
        next: "host1:9090".to_owned(),
        tries_members: true,
    };
    let before = Instant::now().checked_sub(Duration::from_secs(12));
    state.take(Report::Loss(loss.clone()), before.expect("an earlier time"));
    state.take(Report::Loss(loss), Instant::now());
    let lines = shown(&state, 80, 24);
    assert!(lines[0].starts_with("! NO ANSWER for 1"), "{lines:?}");
    assert_has(
        &lines,
        &["host1:9090", "connection refused", "lab.lamp", "12,431"],
    );
    state.take(
        Report::Survey(Box::new(survey(News::default()))),
        Instant::now(),
    );
    assert_eq!(
        shown(&state, 80, 24)[0],
        "healthy: 2 of 3 nodes; none may fail"
    );
}

#[test]
fn the_other_nodes_are_suggested_only_if_they_are_not_tried() {
    for tries_members in [false, true] {
        let mut state = state(&[]);
        let loss = Loss {
            reasons: vec!["host2:9090: connection refused".to_owned()],
            next: "host2:9090".to_owned(),
            tries_members,
        };
        state.take(Report::Loss(loss), Instant::now());
        let lines = shown(&state, 80, 24);
        let has_hint = lines[2].contains("other nodes: --endpoints host1:9090");
        assert_eq!(has_hint, !tries_members, "{lines:?}");
    }
}

#[test]
fn a_node_without_a_cluster_is_at_the_address_that_answered() {
    let mut alone = survey(News::default());
    alone.status.members.retain(|node| node.id == 2);
    for node in &mut alone.status.members {
        node.ns_addr = Some(String::new());
        node.peer_addr = Some(String::new());
    }
    let mut state = state(&[]);
    state.take(Report::Survey(Box::new(alone)), Instant::now());
    assert_has(&shown(&state, 80, 24), &["2 host2:9090 follower"]);
    press(&mut state, KeyCode::BackTab);
    let uri = "PYRO:Pyro.NameServer@host2:9090".to_owned();
    assert_eq!(press(&mut state, KeyCode::Char('c')), Some(Deed::Copy(uri)));

    let loss = Loss {
        reasons: vec!["host2:9090: connection refused".to_owned()],
        next: "host2:9090".to_owned(),
        tries_members: false,
    };
    state.take(Report::Loss(loss), Instant::now());
    let lines = shown(&state, 80, 24);
    let has_others = lines.iter().any(|line| line.contains("other nodes"));
    assert!(!has_others, "{lines:?}");
}

#[test]
fn a_printed_view_has_no_gap_between_names_and_changes() {
    let mut state = state(&["lab.lamp", "lab.shutter"]);
    state.is_printed = true;
    let lines = shown(&state, 100, 40);
    assert!(!lines.contains(&String::new()), "{lines:?}");
    assert_has(&lines, &["lab.shutter  h:1", "register lab.shutter"]);
}

#[test]
fn the_host_and_its_port_stay_beside_a_long_object_id() {
    let id = "obj_5d1c0e0b8f6a4f0f9b1e7c3a2d4e6f80";
    let names = ["optics.table2.laser.pump", "b", "c", "d", "e"];
    let (mut state, mut found) = (state(&names), found(&names));
    let places = [
        "gpu01.cluster.example.org:40123",
        "[fd00::7]:4000",
        "./u:/run/lab.sock",
    ];
    let uris = places.map(|place| format!("PYRO:{id}@{place}"));
    let others = ["PYRONAME:other@ns", "PYROMETA:a,b"];
    let uris = uris.into_iter().chain(others.map(str::to_owned));
    for (name, uri) in found.names.iter_mut().zip(uris) {
        name.uri = uri;
    }
    state.take(Report::Names(Ok(found)), Instant::now());
    for (width, height) in [(80, 24), (140, 40)] {
        let lines = shown(&state, width, height);
        assert_has(&lines, &[&places[..], &others, &names[..1]].concat());
    }
    assert_has(&shown(&state, 140, 40), &[" obj_5d1c0e… "]);
    assert_has(&shown(&state, 44, 24), &["gpu01.cluste…:40123"]);
    press(&mut state, KeyCode::Enter);
    let python = r#"Proxy("PYRONAME:optics.table2.laser.pump")"#;
    assert_has(&shown(&state, 100, 24), &[id, python]);
}

#[test]
fn a_name_that_no_uri_can_hold_is_looked_up_in_python() {
    for (name, python) in [
        ("a@b", r#"Proxy(ns.lookup("a@b"))"#),
        ("\"a\\ \n", r#"Proxy(ns.lookup("\"a\\ \u000a"))"#),
        ("ü\u{e0001}", r#"Proxy("PYRONAME:ü\U000e0001")"#),
    ] {
        let mut state = state(&[name]);
        press(&mut state, KeyCode::Enter);
        assert_has(&shown(&state, 80, 24), &[python]);
    }
}

#[test]
fn the_headline_says_how_many_nodes_may_fail() {
    // A voter that is ready, one that is down, and a learner.
    for (nodes, expected) in [
        ("v", "single node; it must not fail"),
        ("vll", "single voting node; it must not fail"),
        ("vv", "2 of 2 nodes; none may fail"),
        ("vvv", "3 of 3 nodes; 1 may fail"),
        ("vvdl", "2 of 3 voting nodes; none may fail"),
        ("vvvvd", "4 of 5 nodes; 1 may fail"),
        ("vddll", "1 of 3 voting nodes ready, too few"),
    ] {
        let node = |(id, kind)| {
            let mut node = member(id, (kind != 'd').then_some("follower"));
            node["voter"] = json!(kind != 'l');
            serde_json::from_value(node).expect("a member")
        };
        let mut state = state(&[]);
        state.survey.status.members = (1..).zip(nodes.chars()).map(node).collect();
        let count = |kind| nodes.matches(kind).count();
        let health = &mut state.survey.health;
        (health.voters, health.voters_ready) = (count('v') + count('d'), count('v'));
        health.may_fail = health.voters_ready.saturating_sub(health.voters / 2 + 1);
        assert_has(&shown(&state, 80, 24)[..1], &[expected]);
    }
}

#[test]
fn a_dead_node_has_no_lag_and_no_port() {
    let lines = shown(&state(&[]), 80, 24);
    let cells: Vec<&str> = lines[5].split_whitespace().collect();
    assert_eq!((cells[1], cells[6]), ("host3", "-"), "{cells:?}");
}

#[test]
fn the_states_are_those_of_cluster_status() {
    let catching_up = json!({"reachable": false, "ready": false, "received_bytes": 4096});
    for (facts, expected) in [
        (json!({}), "ready"),
        (json!({"alarms": ["disk"]}), "ready, 1 alarm"),
        (json!({"ready": false}), "not ready"),
        (json!({"reachable": false}), "unreachable"),
        (catching_up, "not ready"),
    ] {
        let mut node = member(1, Some("follower"));
        for (key, value) in facts.as_object().expect("an object") {
            node[key] = value.clone();
        }
        let mut state = state(&[]);
        state.survey.status.members = vec![serde_json::from_value(node).expect("a member")];
        let lines = shown(&state, 100, 40);
        let (_, cell) = lines[3].split_once("0.1.0").expect("a version");
        assert_eq!(cell.trim(), expected, "{facts}");
    }
}

#[test]
fn no_majority_comes_first() {
    let mut state = state(&[]);
    let mut next = survey(News::default());
    next.health.healthy = false;
    next.health.reason = "no majority: 1 of 3 voters can be reached".to_owned();
    let finding = json!({"kind": "no_majority", "severity": "error", "text": next.health.reason});
    next.health.findings = vec![serde_json::from_value(finding).expect("a finding")];
    state.take(Report::Survey(Box::new(next)), Instant::now());
    let lines = shown(&state, 80, 24);
    assert_eq!(lines[0], "! NO MAJORITY: 1 of 3 voters can be reached");
}

#[test]
fn the_selection_stays_on_its_entry() {
    let mut state = state(&["b", "c", "d"]);
    press(&mut state, KeyCode::Down);
    let selected = |state: &State| state.selected_name().map(|name| name.name.clone());
    assert_eq!(selected(&state).as_deref(), Some("c"));
    for (names, expected) in [
        (&["a", "b", "c", "d"][..], Some("c")),
        (&["c"], Some("c")),
        (&[], None),
        (&["a", "b", "c"], Some("c")),
        // It is gone, and its place remains.
        (&["a", "b", "d"], Some("d")),
    ] {
        state.take(Report::Names(Ok(found(names))), Instant::now());
        assert_eq!(selected(&state).as_deref(), expected, "{names:?}");
    }
    // Details that are open stay, too: a command in them must not change under the user's hand.
    press(&mut state, KeyCode::Enter);
    state.take(Report::Names(Ok(found(&["x"]))), Instant::now());
    assert_has(&shown(&state, 80, 24), &["nsctl remove d"]);
    assert_eq!(
        press(&mut state, KeyCode::Char('c')),
        Some(Deed::Copy("PYRO:d@h:1".to_owned()))
    );
}

#[test]
fn more_names_are_asked_for_as_one_scrolls() {
    let names: Vec<String> = (0..1000).map(|number| format!("n{number:04}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut state = state(&names[..200]);
    assert_eq!(state.wishes().name_count, 200);
    for (loaded_count, wanted_count) in [(200, 400), (400, 600), (1000, 1000)] {
        let loaded = found(&names[..loaded_count]);
        state.take(Report::Names(Ok(loaded)), Instant::now());
        press(&mut state, KeyCode::End);
        assert_eq!(state.wishes().name_count, wanted_count);
    }
    press(&mut state, KeyCode::Home);
    assert_eq!(state.wishes().name_count, 200);
}

#[test]
fn keys_do_what_the_help_says() {
    let mut state = state(&["lab.lamp"]);
    press(&mut state, KeyCode::Char('/'));
    type_in(&mut state, "q c");
    assert_eq!(state.search, "q c", "letters are no commands here");
    assert_has(&shown(&state, 80, 24), &["/ q c"]);
    press(&mut state, KeyCode::Enter);
    press(&mut state, KeyCode::Esc);
    assert_eq!(state.search, "");
    press(&mut state, KeyCode::Char('b'));
    assert_has(&shown(&state, 80, 24), &["12431 names", "12345678901"]);
    press(&mut state, KeyCode::Char(' '));
    assert!(state.wishes().is_paused);
    assert_has(&shown(&state, 80, 24), &["PAUSED"]);
    press(&mut state, KeyCode::Char('?'));
    assert_has(&shown(&state, 80, 24), &["raw numbers", "Esc back"]);
    assert_eq!(press(&mut state, KeyCode::Char('q')), Some(Deed::Quit));
}

#[test]
fn a_failed_search_leaves_the_names() {
    let mut state = state(&["lab.lamp"]);
    press(&mut state, KeyCode::Char('/'));
    type_in(&mut state, "/(/");
    let fault = "invalid regex: missing )".to_owned();
    state.take(Report::Names(Err(fault)), Instant::now());
    assert_has(
        &shown(&state, 80, 24),
        &["/ /(/", "! invalid regex: missing )", "lab.lamp"],
    );
}

#[test]
fn changes_are_counted_between_two_surveys() {
    let mut state = state(&["a"]);
    assert_eq!(state.rate, None, "nobody counted before the start");
    let mut next = survey(News {
        revision: Some("90.0".to_owned()),
        changes: vec![change(8, "b"), change(9, "c")],
        ..News::default()
    });
    next.at = state.survey.at + Duration::from_secs(4);
    state.take(Report::Survey(Box::new(next)), Instant::now());
    assert_eq!(state.rate.map(|rate| rate.per_second), Some(0.5));
    let names: Vec<&str> = state.changes.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["c", "b", "a"]);
    assert_has(&shown(&state, 80, 24), &["0.5 changes/s"]);
}

#[test]
fn without_colours_nothing_is_coloured() {
    let mut state = state(&["a"]);
    state.has_colours = false;
    let mut terminal = Terminal::new(TestBackend::new(80, 24)).expect("memory");
    let draw = |frame: &mut ratatui::Frame<'_>| {
        draw(&state, Instant::now(), frame.buffer_mut());
    };
    terminal.draw(draw).expect("memory");
    let cells = terminal.backend().buffer().content();
    assert!(
        cells
            .iter()
            .all(|cell| cell.fg == ratatui::style::Color::Reset)
    );
}
