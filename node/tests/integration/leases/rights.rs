//! Who may use a lease, and what the audit log says about it.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use hearth_wire::{Family, Value};
use serde_json::json;
use socket2::{Domain, Socket, Type};

use super::{URI, call, grant, raised, register, renew, revoke, server};
use crate::http::client::Request;
use crate::support::client::Client;
use crate::support::cluster::{Cluster, until};
use crate::support::{PATIENCE, Server};

const RULES: &str = r#"
    [[rule]]
    who = ["127.0.0.1", "127.0.0.2"]
    may = ["read", "write"]

    [[rule]]
    who = ["127.0.0.3", "127.0.0.4"]
    may = ["read", "write:a."]

    [[rule]]
    who = "127.0.0.5"
    may = ["read", "write:b."]

    [[rule]]
    who = ["127.0.0.6", "127.0.0.7"]
    may = ["read", "write:own"]

    [[rule]]
    who = "127.0.0.8"
    may = "write:b."

    [[rule]]
    who = "127.0.0.9"
    may = "read"
"#;

const DENIED: &str = "denied: ";

/// Connects from the address `127.0.0.host`.
pub(super) fn client(server: &Server, host: u8) -> Client {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    let own = SocketAddr::from((Ipv4Addr::new(127, 0, 0, host), 0));
    socket.bind(&own.into()).unwrap();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, server.port()));
    socket.connect(&address.into()).unwrap();
    let stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    Client::over(Box::new(stream), Family::Pyro5, None).unwrap()
}

fn rules_file(folder: &tempfile::TempDir) -> String {
    let file = folder.path().join("rules.toml");
    std::fs::write(&file, RULES).unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
fn a_lease_needs_the_right_to_its_names_and_stays_its_holders() {
    let folder = tempfile::tempdir().unwrap();
    let file: &str = rules_file(&folder).leak();
    let cluster = Cluster::found_with(2, |_| vec!["--access", file]);
    let [all, a, also_a, b, owner, rival, blind, reader] =
        &mut [2, 3, 4, 5, 6, 7, 8, 9].map(|host| client(cluster.node(1), host));
    raised(call(reader, "grant_lease", &[Value::Int(600)]), DENIED);

    // The holder is the same client at another node.
    let lease = &grant(&mut client(cluster.node(2), 3), 600);
    for other in [&mut *also_a, b, owner, reader] {
        raised(renew(other, lease), DENIED);
        raised(revoke(other, lease), DENIED);
    }
    for (other, name) in [(&mut *all, "x"), (also_a, "a.x"), (b, "b.x"), (owner, "x")] {
        raised(register(other, name, lease), DENIED);
    }
    renew(a, lease).unwrap();
    raised(register(a, "b.1", lease), DENIED);
    register(a, "a.secret", lease).unwrap();
    for other in [&mut *b, owner, reader] {
        raised(renew(other, lease), DENIED);
        raised(revoke(other, lease), DENIED);
    }
    let never: Value = "0".repeat(32).into();
    for lease in [lease, &never] {
        raised(renew(blind, lease), "unknown lease: ");
        raised(revoke(blind, lease), "unknown lease: ");
        raised(register(blind, "b.1", lease), "unknown lease: ");
    }
    for allowed in [&mut *a, also_a, all] {
        renew(allowed, lease).unwrap();
    }
    // The holder may add a name that this client may not change, at any moment.
    raised(revoke(also_a, lease), DENIED);
    assert_eq!(revoke(a, lease), Ok(Value::Int(1)));

    let lease = &grant(blind, 600);
    register(blind, "b.1", lease).unwrap();
    renew(blind, lease).unwrap();
    assert_eq!(revoke(blind, lease), Ok(Value::Int(1)));

    let (lease, rivals) = (&grant(owner, 600), grant(rival, 600));
    register(owner, "chair", lease).unwrap();
    raised(revoke(rival, lease), DENIED);
    raised(register(rival, "chair", &rivals), DENIED);
    let if_free = [
        "chair".into(),
        URI.into(),
        Value::None,
        rivals,
        "0.0".into(),
    ];
    raised(call(rival, "register", &if_free), "conflict: ");
    renew(&mut client(cluster.node(2), 6), lease).unwrap();
    assert_eq!(revoke(owner, lease), Ok(Value::Int(1)));

    // A large lease is read in another thread, by the same rules.
    let lease = &grant(owner, 600);
    for number in 0..40 {
        register(owner, &format!("seat.{number}"), lease).unwrap();
    }
    renew(owner, lease).unwrap();
    raised(renew(rival, lease), DENIED);
    assert_eq!(revoke(owner, lease), Ok(Value::Int(40)));

    // Clients that may change every name share their leases. One name among others gives no right to the lease.
    let lease = &grant(all, 600);
    raised(register(a, "a.1", lease), DENIED);
    register(&mut client(cluster.node(2), 1), "a.1", lease).unwrap();
    renew(a, lease).unwrap();
    register(all, "b.1", lease).unwrap();
    raised(renew(a, lease), DENIED);
    raised(revoke(b, lease), DENIED);
    assert_eq!(revoke(all, lease), Ok(Value::Int(2)));
}

#[test]
fn a_neighbour_at_the_holders_address_can_neither_lock_it_out_nor_revoke() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.toml");
    let rule = |via, prefix| {
        format!("[[rule]]\nwho = 'loopback'\nvia = '{via}'\nmay = ['read', 'write:{prefix}']\n")
    };
    std::fs::write(&file, rule("pyro", "lab.") + &rule("http", "guest.")).unwrap();
    let (server, http) = server(&["--access", file.to_str().unwrap()]);
    let holder = &mut client(&server, 1);
    let lease = &grant(holder, 600);
    register(holder, "lab.dome", lease).unwrap();
    let id = lease.as_str().unwrap();
    let body = json!({"uri": URI, "lease": id});
    let added = Request::new(&http, "PUT", "/api/v1/names/guest.x").json(&body);
    assert_eq!(added.send().status, 201);
    renew(holder, lease).unwrap();
    let revoked = Request::new(&http, "DELETE", &format!("/api/v1/leases/{id}")).send();
    assert_eq!(revoked.status, 403);
}

#[test]
fn the_audit_log_has_everything_but_renewals() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("audit.jsonl");
    let (rules, log) = (rules_file(&folder), log.to_str().unwrap());
    let (server, http) = server(&["--access", &rules, "--audit-log", log]);
    let [a, b] = &mut [3, 5].map(|host| client(&server, host));
    let lease = &grant(a, 600);
    register(a, "a.1", lease).unwrap();
    renew(a, lease).unwrap();
    raised(renew(b, lease), DENIED);
    raised(revoke(b, lease), DENIED);
    raised(
        call(a, "remove", &["a.1".into(), Value::Int(1)]),
        "if_revision",
    );
    let (id, all) = (lease.as_str().unwrap(), "/api/v1/leases".to_owned());
    let one = format!("{all}/{id}");
    for (method, path) in [
        ("POST", &all),
        ("POST", &format!("{one}/renew")),
        ("DELETE", &one),
    ] {
        let request = Request::new(&http, method, path).header("Authorization", "Bearer old");
        assert_eq!(request.send().status, 401);
    }
    revoke(a, lease).unwrap();

    let read = || std::fs::read_to_string(log).unwrap();
    until("the last line", || read().contains("\"count\""));
    let summary = |line: &str| {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        let result = line["result"].as_str().unwrap().split(' ').next();
        let [action, name, lease] = ["action", "name", "lease"].map(|key| &line[key]);
        json!([action, name, lease, line["seconds"], line["count"], result])
    };
    let expected = [
        json!(["grant_lease", null, id, 600.0, null, "ok"]),
        json!(["register", "a.1", id, null, null, "ok"]),
        json!(["revoke_lease", null, id, null, null, "denied:"]),
        json!(["remove", "a.1", null, null, null, "if_revision"]),
        json!(["grant_lease", null, null, null, null, "denied:"]),
        json!(["revoke_lease", null, id, null, null, "denied:"]),
        json!(["revoke_lease", null, id, null, 1, "ok"]),
    ];
    assert_eq!(read().lines().map(summary).collect::<Vec<_>>(), expected);
}
