//! Leases, conditional changes, unique names and repaired addresses.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

mod addresses;
mod http;
mod rights;

use hearth_test_support::reserved_addr;
use hearth_wire::Value;

use crate::support::client::Client;
use crate::support::cluster::{item, until};
use crate::support::{Server, hearthd};

const URI: &str = "PYRO:obj_7@10.0.0.9:4000";

/// Starts a node with an HTTP server. Also returns the address of that.
fn server(options: &[&str]) -> (Server, String) {
    let http = reserved_addr();
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--http", &http]);
    command.args(options);
    (Server::run(command), http)
}

/// Calls a method of `Hearth.Registry`. An error is the exception as a text.
fn call(client: &mut Client, method: &str, args: &[Value]) -> Result<Value, String> {
    let result = client.call_object("Hearth.Registry", method, args.into(), vec![]);
    result.map_err(|error| error.to_string())
}

fn grant(client: &mut Client, seconds: i64) -> Value {
    call(client, "grant_lease", &[Value::Int(seconds)]).unwrap()
}

fn register(client: &mut Client, name: &str, lease: &Value) -> Result<Value, String> {
    let args = [name.into(), URI.into(), Value::None, lease.clone()];
    call(client, "register", &args)
}

fn renew(client: &mut Client, lease: &Value) -> Result<Value, String> {
    call(client, "renew_lease", std::slice::from_ref(lease))
}

fn revoke(client: &mut Client, lease: &Value) -> Result<Value, String> {
    call(client, "revoke_lease", std::slice::from_ref(lease))
}

/// Asserts that a call has raised an exception whose text begins with `start`, and returns the exception.
#[track_caller]
fn raised(result: Result<Value, String>, start: &str) -> String {
    let error = result.unwrap_err();
    assert!(error.contains(&format!("Str(\"{start}")), "{error}");
    error
}

#[test]
fn leases_survive_a_restart_and_over_sql_their_names_do_not() {
    for (kind, survives) in [("rocksdb", true), ("sql", false)] {
        let folder = tempfile::tempdir().unwrap();
        let storage = format!("{kind}:{}", folder.path().join("data").display());
        let (first, _) = server(&["-s", &storage]);
        let client = &mut Client::connect(first.port()).unwrap();
        let (long, short) = (grant(client, 600), grant(client, 2));
        register(client, "leased", &long).unwrap();
        register(client, "detached", &long).unwrap();
        let old = register(client, "detached", &Value::None).unwrap();
        // On a busy host this lease may have expired already.
        let _ = register(client, "short", &short);
        first.kill();

        let (second, _) = server(&["-s", &storage]);
        let client = &mut Client::connect(second.port()).unwrap();
        let found = call(client, "get", &["leased".into()]);
        let if_unchanged = ["detached".into(), item(&old, "revision").clone()];
        assert_eq!(client.lookup("detached").unwrap(), URI);
        let removed = call(client, "remove", &if_unchanged);
        if survives {
            assert_eq!(item(&found.unwrap(), "lease"), &long);
            assert_eq!(renew(client, &long), Ok(Value::Float(600.0)));
            assert_eq!(revoke(client, &long), Ok(Value::Int(1)));
            assert_eq!(removed, Ok(Value::Int(1)));
        } else {
            raised(found, "unknown name: ");
            raised(renew(client, &long), "unknown lease: ");
            raised(removed, "conflict: ");
        }
        until("the expiry", || client.lookup("short").is_err());
    }
}

#[test]
#[ignore = "slow"]
fn no_lease_expires_while_its_only_node_waits_for_a_slow_reader_to_stop() {
    let folder = tempfile::tempdir().unwrap();
    let storage = format!("rocksdb:{}", folder.path().join("data").display());
    let (server, _) = server(&["-s", &storage]);
    let [client, reader] = &mut [(); 2].map(|()| Client::connect(server.port()).unwrap());
    let large = format!("PYRO:{}@h:1", "o".repeat(900_000));
    call(client, "register", &["large".into(), large.as_str().into()]).unwrap();
    reader
        .send_batch("lookup", vec!["large".into()], 15)
        .unwrap();
    reader.wait_for_bytes().unwrap();
    until("the name has a fresh lease", || {
        let lease = grant(client, 4);
        register(client, "leased", &lease).is_ok() && renew(client, &lease).is_ok()
    });
    let stopping = std::time::Instant::now();
    server.stop();
    assert!(stopping.elapsed().as_secs() >= 4, "it has not waited");
    let dump = hearthd(&["dump", "-s", &storage]).output().unwrap();
    assert!(String::from_utf8_lossy(&dump.stdout).contains("\"leased\""));
}

#[test]
fn leases_are_limited_for_each_client_and_in_total() {
    let (server, _) = server(&["--max-leases", "3", "--max-leases-per-client", "2"]);
    let [one, other] = &mut [2, 3].map(|host| rights::client(&server, host));
    let one_more = |client: &mut Client| call(client, "grant_lease", &[Value::Int(600)]);
    let (first, _) = (grant(one, 600), grant(one, 600));
    let error = raised(one_more(one), "refused: ");
    assert!(error.contains("--max-leases-per-client"), "{error}");
    grant(other, 600);
    let error = raised(one_more(other), "refused: ");
    assert!(error.contains("limit 3"), "{error}");
    revoke(one, &first).unwrap();
    grant(other, 600);
}
