//! Rules that cannot have their effect are refused: at the start, at a reload, and by `--check-config`.

use super::Plan;
use super::visitor::Visitor;
use crate::support::hearthd;

const OPEN: &str = "[[rule]]\nwho = 'anyone'\nmay = 'write'\n";

#[test]
fn a_ban_that_stops_nobody_is_refused_with_its_line() {
    let node = Plan::new()
        .rules("[[rule]]\nwho = 'anyone'\nmay = 'read'\n")
        .start();
    for (rules, reason) in [
        (
            format!("{OPEN}may_not = 'write:dome.*'\n"),
            "line 4: \"write:dome.*\" is for names",
        ),
        (
            format!("{OPEN}[[rule]]\nwho = 'loopback'\nmay_not = 'write:dome.'\n"),
            "line 4: may_not 'write:dome.' does not hold",
        ),
        (
            format!("[[rule]]\nwho = 'cert:guest'\nmay_not = 'write'\n{OPEN}"),
            "line 1: may_not stops no client as 'cert:guest'",
        ),
        (
            format!("{OPEN}without_key = true\n"),
            "line 1: without_key changes nothing",
        ),
    ] {
        let refusal = Plan::new().rules(&rules).refusal();
        assert!(refusal.contains(&format!("/access: {reason}")), "{refusal}");
        node.offer_rules(&rules);
        node.wait_for_log(&reason.replace('"', "\\\""));
        let (status, body) = Visitor::default().http(&node, "PUT", "/api/v1/names/dome.shutter");
        assert_eq!(status, 403, "{rules}: {body}");
    }
}

#[test]
fn a_token_without_an_http_server_is_named() {
    let options = ["--http-token-file", "token", "--check-config"];
    let output = hearthd(&options).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("without --http"), "{output:?}");
}
