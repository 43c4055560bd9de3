//! Changes that are refused before the rules are asked are in the audit log, too.

use std::path::Path;
use std::time::Instant;

use hearth_wire::{Family, Value};
use serde_json::Value as Json;

use super::visitor::{Secret, Visitor, register};
use super::{Node, Plan, URI};
use crate::support::cluster::until;

fn start(plan: Plan) -> Node {
    let file = plan.path("audit");
    plan.options(&["--audit-log", file.to_str().unwrap()])
        .start()
}

fn lines(folder: &Path) -> Vec<Json> {
    let text = std::fs::read_to_string(folder.join("audit")).unwrap_or_default();
    // The last line may be incomplete.
    let complete = text.rsplit_once('\n').map_or("", |(complete, _)| complete);
    let parse = |line| serde_json::from_str(line).unwrap();
    complete.lines().map(parse).collect()
}

/// Waits for the line about a change whose result contains `reason`.
fn wait_for_line(node: &Node, [via, action, name]: [&str; 3], reason: &str) {
    until(&format!("{via} {action} {name}: {reason}"), || {
        lines(node.folder.path()).iter().any(|line| {
            [&line["via"], &line["action"], &line["name"]] == [via, action, name]
                && line["result"].as_str().unwrap().contains(reason)
        })
    });
}

#[test]
fn a_change_without_the_token_has_a_line() {
    for plan in [Plan::new().token().hmac_key(), Plan::new().token()] {
        let node = start(plan);
        let (stranger, guesser) = (Visitor::default(), Visitor::with(Secret::Wrong));
        assert_eq!(guesser.http(&node, "GET", "/api/v1/names/read").0, 401);
        assert_eq!(stranger.http(&node, "PUT", "/api/v1/names/a%20b").0, 401);
        assert_eq!(guesser.http(&node, "DELETE", "/api/v1/names/c").0, 401);
        wait_for_line(&node, ["http", "register", "a b"], "token");
        wait_for_line(&node, ["http", "remove", "c"], "token");
        assert_eq!(lines(node.folder.path()).len(), 2);
    }
}

#[test]
fn a_change_beyond_the_limit_of_calls_has_a_line_by_every_protocol() {
    let node = start(Plan::new().options(&["--limit-calls", "1"]));
    let visitor = Visitor::default();
    for (family, via) in [(Family::Pyro4, "pyro4"), (Family::Pyro5, "pyro5")] {
        let mut client = visitor.pyro(&node, family).unwrap();
        until("a call is refused", || register(&mut client, "a").is_err());
        wait_for_line(&node, [via, "register", "a"], "--limit-calls");
        until("a batch is refused", || {
            let args = vec!["b".into(), URI.into()];
            client.send_batch("register", args, 3).unwrap();
            client.receive().is_err()
        });
        wait_for_line(&node, [via, "register", "b"], "--limit-calls");
        until("administration is refused", || {
            let promoted =
                client.call_object("Hearth.Cluster", "promote", vec![Value::Int(7)], vec![]);
            promoted.unwrap_err().to_string().contains("--limit-calls")
        });
        wait_for_line(&node, [via, "promote_node", "7"], "--limit-calls");
    }
    until("a request is refused", || {
        visitor.http(&node, "DELETE", "/api/v1/names/c").0 == 429
    });
    wait_for_line(&node, ["http", "remove", "c"], "--limit-calls");
}

#[test]
#[ignore = "slow"]
fn a_flood_of_refused_changes_is_counted_in_few_lines() {
    let began = Instant::now();
    let node = start(Plan::new().options(&["--limit-calls", "1"]));
    let mut client = Visitor::default().pyro(&node, Family::Pyro5).unwrap();
    let call_count = 2000;
    for _ in 0..call_count {
        let _ = register(&mut client, "a");
    }
    until("every call is counted", || {
        let count = |line: &Json| 1 + line["left_out"].as_u64().unwrap_or(0);
        lines(node.folder.path()).iter().map(count).sum::<u64>() == call_count
    });
    // Each second has one call that is carried out, one refusal, and less than one line that sums up.
    let line_count = lines(node.folder.path()).len() as u64;
    assert!(
        line_count <= 100 + 3 * (began.elapsed().as_secs() + 1),
        "{line_count}"
    );
}
