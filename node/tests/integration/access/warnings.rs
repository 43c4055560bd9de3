//! Warnings about access rules reach the operator: at the start, at a reload, and from `--check-config`.

use super::Plan;
use crate::support::hearthd;

const WILDCARD: &str = "[[rule]]\nwho = 'anyone'\nmay = 'write'\nmay_not = 'write:telescope.*'\n";
const CERTIFICATE: &str = "\n[[rule]]\nwho = 'cert:guest'\nmay_not = 'write'\n";

#[test]
fn a_rule_that_protects_nothing_is_named_with_its_line() {
    let report = Plan::new().rules(WILDCARD).check();
    let warning = report.lines().find(|line| line.starts_with("# warning: "));
    let is_named = |it: &str| it.contains("/access: line 4: ") && it.contains("no wildcards");
    assert!(warning.is_some_and(is_named), "{report}");

    let node = Plan::new().rules(WILDCARD).start();
    node.wait_for_log("/access: line 4: ");
    node.set_rules(CERTIFICATE);
    node.wait_for_log("/access: line 2: 'cert:guest' matches no client");
}

#[test]
fn a_token_without_an_http_server_is_named() {
    let options = ["--http-token-file", "token", "--check-config"];
    let output = hearthd(&options).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("without --http"), "{output:?}");
}
