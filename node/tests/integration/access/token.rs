//! What the HTTP token and the HMAC key protect, and what a node says about the rest.

use std::process::Command;
use std::time::Duration;

use hearth_wire::Family;

use super::visitor::{Secret, Visitor, register};
use super::{HMAC_KEY, Plan};
use crate::support::authority::Authority;
use crate::support::python;

const NAME: &str = "/api/v1/names/lamp";
const OPEN: &str = "[[rule]]\nwho = '127.0.0.0/8'\nmay = ['read', 'write']\n";

#[test]
fn a_token_alone_protects_changes_over_http_and_the_start_names_what_stays_open() {
    let node = Plan::new().token().start();
    let (stranger, holder) = (Visitor::default(), Visitor::with(Secret::Right));
    let (status, body) = stranger.http(&node, "PUT", NAME);
    assert_eq!(status, 401, "{body}");
    assert!(body.contains("--http-token-file"), "{body}");
    assert_eq!(holder.http(&node, "PUT", NAME).0, 201);
    assert_eq!(stranger.http(&node, "DELETE", NAME).0, 401);
    assert_eq!(stranger.http(&node, "GET", NAME).0, 200);
    assert_eq!(holder.http(&node, "DELETE", NAME).0, 204);
    register(&mut stranger.pyro(&node, Family::Pyro5).unwrap(), "lamp").unwrap();
    node.wait_for_log("protects changes over HTTP only");
}

#[test]
fn with_an_access_file_the_rules_decide_and_a_pointless_token_is_refused() {
    let refusal = Plan::new().token().rules(OPEN).refusal();
    assert!(
        refusal.contains("(--http-token-file) protects nothing"),
        "{refusal}"
    );

    let by_key = "[[rule]]\nwho = 'key'\nmay = 'write'\n[[rule]]\nwho = 'anyone'\nmay = 'read'\n";
    for sound in [
        Plan::new().token().rules(by_key),
        Plan::new().token().hmac_key(),
        Plan::new().token().hmac_key().rules(OPEN),
    ] {
        let report = sound.check();
        assert!(!report.contains("# warning"), "{report}");
    }
}

#[test]
fn rules_do_not_open_http_on_a_server_with_a_key() {
    let node = Plan::new().hmac_key().rules(OPEN).start();
    for (method, target) in [("GET", "/api/v1/names"), ("PUT", NAME), ("GET", "/metrics")] {
        let (status, body) = Visitor::default().http(&node, method, target);
        assert_eq!(status, 401, "{method} {target}: {body}");
        assert!(body.contains("without_key"), "{body}");
    }
    node.wait_for_log("no HTTP client can");
}

#[test]
fn a_client_without_the_key_loses_its_rights_with_the_rule_that_gave_them() {
    let opened = format!("{OPEN}without_key = true\n");
    let node = Plan::new().hmac_key().rules(&opened).start();
    let families = [Family::Pyro4, Family::Pyro5];
    let mut clients = families.map(|family| Visitor::default().pyro(&node, family).unwrap());
    for client in &mut clients {
        register(client, "lamp").unwrap();
    }
    node.set_rules(OPEN);
    for (client, family) in clients.iter_mut().zip(families) {
        let error = client.lookup("lamp").unwrap_err().to_string();
        assert!(error.contains("denied: "), "{error}");
        assert!(error.contains("HMAC key"), "{error}");
        assert!(Visitor::default().pyro(&node, family).is_err());
    }
}

#[test]
fn a_server_says_that_a_certificate_replaces_its_key() {
    let by_key = "[[rule]]\nwho = 'key'\nmay = 'read'\n";
    for (plan, is_said) in [
        (Plan::new(), true),
        (Plan::new().rules(OPEN), true),
        (Plan::new().rules(by_key), false),
    ] {
        let authority = Authority::new(plan.folder.path(), "authority");
        let own = authority.issue("node", Duration::from_secs(365 * 24 * 3600));
        let report = plan
            .hmac_key()
            .options(&["--tls-cert", &own.certificate, "--tls-key", &own.key])
            .options(&["--tls-client-ca", &authority.file])
            .check();
        assert_eq!(report.contains("need no HMAC key"), is_said, "{report}");
    }
}

const REAL_CLIENTS: &str = "
import sys, Pyro4, Pyro5.api
uri, key = 'PYRO:Pyro.NameServer@' + sys.argv[1], sys.argv[2].encode()
signed = Pyro4.Proxy(uri)
signed._pyroHmacKey = key
for index in range(200):
    signed.register('lamp.%d' % index, 'PYRO:obj@localhost:4001')
for ns in (signed, Pyro4.Proxy(uri), Pyro5.api.Proxy(uri)):
    print(len(ns.list(prefix='lamp.')), end=' ')
    try:
        print(ns.remove('none'))
    except Exception as error:
        print(str(error).split(':')[0])
";

#[test]
fn real_clients_with_and_without_the_key_share_a_server() {
    let python = python();
    let rules = format!("{OPEN}[[rule]]\nwho = 'loopback'\nmay = 'read'\nwithout_key = true\n");
    let node = Plan::new().hmac_key().rules(&rules).start();
    let output = Command::new(python)
        .args(["-W", "ignore", "-c", REAL_CLIENTS])
        .args([node.server.location(), HMAC_KEY])
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(printed, "200 0\n200 denied\n200 denied\n", "{output:?}");
}
