//! Every right, every kind of caller and every method: who may call what.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use hearth_admin::access::Access;
use hearth_node::AccessRules;
use hearth_node::config::SerializerSet;
use hearth_wire::{Call, Family, Flags, Serializer, Value};
use tokio::net::TcpSocket;

use super::peer::{FAMILIES, Peer, SERIALIZERS, Server};

const URI: &str = "PYRO:obj@localhost:4001";

const OBJECTS: [&str; 4] = [
    "Pyro.NameServer",
    "Pyro.Daemon",
    "Hearth.Cluster",
    "Hearth.Registry",
];

/// Each caller has an address of its own.
const RULES: &str = r#"
    [[rule]]
    who = "127.0.0.2"
    may = "read"

    [[rule]]
    who = ["127.0.0.3", "127.0.0.7"]
    may = "write:lab."

    [[rule]]
    who = "127.0.0.8"
    may = ["read", "write:lab."]

    [[rule]]
    who = "127.0.0.4"
    may = "admin"

    [[rule]]
    who = "127.0.0.5"
    may = ["read", "write", "admin"]

    [[rule]]
    who = ["127.0.0.9", "127.0.0.10"]
    may = ["read", "write:own"]

    [[rule]]
    who = "127.0.0.11"
    may = "write:own"
"#;

/// The callers, with the rights that they have for the calls of [`methods`].
const CALLERS: [(&str, &str); 7] = [
    ("127.0.0.2", "read"),
    ("127.0.0.3", "write"),
    ("127.0.0.4", "admin"),
    ("127.0.0.5", "read write admin"),
    ("127.0.0.6", ""),
    ("127.0.0.9", "read write"),
    ("127.0.0.11", "write"),
];

/// Returns the methods of an object: the name, valid arguments, and the right that a call requires.
fn methods(object: &str, family: Family) -> Vec<(&'static str, Vec<Value>, &'static str)> {
    let name = || Value::from("lab.lamp");
    let mut methods = match object {
        "Pyro.NameServer" => vec![
            ("count", vec![], "read"),
            ("list", vec![], "read"),
            ("lookup", vec![name()], "read"),
            ("ping", vec![], "read"),
            ("register", vec![name(), URI.into()], "write"),
            ("remove", vec![name()], "write"),
            ("set_metadata", vec![name(), Value::List(vec![])], "write"),
        ],
        "Pyro.Daemon" => vec![
            ("close_stream", vec!["none".into()], ""),
            ("get_metadata", vec!["Pyro.NameServer".into()], ""),
            ("get_next_stream_item", vec!["none".into()], ""),
            ("info", vec![], ""),
            ("ping", vec![], ""),
            ("registered", vec![], ""),
        ],
        "Hearth.Registry" => vec![
            ("events", vec![], "read"),
            ("find", vec![], "read"),
            ("get", vec![name()], "read"),
            ("grant_lease", vec![Value::Int(600)], "write"),
            ("history", vec![name()], "read"),
            ("keep_addresses", vec![], ""),
            ("leases", vec![], "read"),
            ("register", vec![name(), URI.into()], "write"),
            ("register_unique", vec![name(), URI.into()], "write"),
            ("remove", vec![name()], "write"),
            ("renew_lease", vec!["none".into()], "write"),
            ("revoke_lease", vec!["none".into()], "write"),
            ("undo", vec!["1.0".into()], "read write"),
            ("undo_since", vec!["10m".into()], "read write"),
            ("wait", vec![name(), Value::Int(0)], "read"),
            ("watch", vec![], "read"),
        ],
        _ => vec![
            ("add", vec![Value::Int(7)], "admin"),
            ("authorize", vec!["proof".into()], ""),
            ("challenge", vec![], ""),
            ("health", vec![], "read"),
            ("members", vec![], "read"),
            ("addresses", vec![], "read"),
            ("ping", vec![], ""),
            ("promote", vec![Value::Int(7)], "admin"),
            ("remove", vec![Value::Int(7)], "admin"),
            ("snapshot_begin", vec![], "admin"),
            ("snapshot_end", vec!["none".into()], "admin"),
            (
                "snapshot_piece",
                vec!["none".into(), Value::Int(0)],
                "admin",
            ),
            ("status", vec![], "read"),
            ("transfer_leader", vec![Value::Int(7)], "admin"),
        ],
    };
    if (object, family) == ("Pyro.NameServer", Family::Pyro5) {
        methods.push(("yplookup", vec![Value::List(vec!["tag".into()])], "read"));
    }
    methods
}

async fn server() -> Server {
    Server::start_with(|config| {
        config.clients.access = AccessRules::new(Access::parse(RULES).unwrap());
        config.clients.access_file = Some("rules.toml".to_owned());
        config.clients.pyro4_serializers = SerializerSet::ALL;
    })
    .await
}

/// Connects from an address of the loopback network.
async fn client(server: &Server, from: &str, family: Family, serializer: Serializer) -> Peer {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(format!("{from}:0").parse().unwrap()).unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], server.port));
    let stream = socket.connect(address).await.unwrap();
    let mut peer = Peer::on(stream, family, serializer);
    peer.shake_hands().await;
    peer
}

/// Calls a method of any object, and returns true if the call was denied.
async fn is_denied(peer: &mut Peer, object: &str, method: &str, args: Vec<Value>) -> bool {
    let frame = peer.invoke_with(&Call::new(object, method, args), Flags::default());
    peer.send(&frame).await;
    let reply = peer.receive().await.unwrap();
    // `authorize` and `challenge` refuse with the same prefix: this node has no cluster key.
    reply.flags.exception && {
        let text = peer.exception(&reply);
        text.starts_with("NamingError: denied: ") && text.contains("access rules")
    }
}

#[tokio::test]
async fn every_method_requires_its_right_of_every_caller() {
    let server = server().await;
    for family in FAMILIES {
        for serializer in SERIALIZERS {
            for (from, rights) in CALLERS {
                let mut peer = client(&server, from, family, serializer).await;
                for object in OBJECTS {
                    for (method, args, right) in methods(object, family) {
                        let expected = !right.is_empty() && !rights.contains(right);
                        let found = is_denied(&mut peer, object, method, args).await;
                        assert_eq!(
                            found, expected,
                            "{from} {family:?} {serializer:?} {object}.{method}"
                        );
                    }
                }
            }
        }
    }
}

#[tokio::test]
async fn no_method_is_missing_from_the_table() {
    let server = Server::start().await;
    for family in FAMILIES {
        let mut peer = server.client(family, Serializer::Json).await;
        for object in OBJECTS {
            let call = Call::new("Pyro.Daemon", "get_metadata", vec![object.into()]);
            let frame = peer.invoke_with(&call, Flags::default());
            peer.send(&frame).await;
            let reply = peer.receive().await.unwrap();
            let Value::Dict(metadata) = peer.value(&reply) else {
                panic!("no metadata of {object}");
            };
            let (_, exposed) = metadata
                .into_iter()
                .find(|(key, _)| key.as_str() == Some("methods"))
                .unwrap();
            let exposed = match exposed {
                Value::List(items) | Value::Set(items) | Value::Tuple(items) => items,
                other => panic!("{other:?}"),
            };
            let exposed: BTreeSet<&str> = exposed.iter().filter_map(Value::as_str).collect();
            let known = methods(object, family);
            let known: BTreeSet<&str> = known.iter().map(|(method, ..)| *method).collect();
            assert_eq!(known, exposed, "{object}, {family:?}");
        }
    }
}

#[tokio::test]
async fn a_prefix_limits_every_kind_of_change() {
    let server = server().await;
    for family in FAMILIES {
        let mut all = client(&server, "127.0.0.5", family, Serializer::Json).await;
        for name in ["lab.a", "lab.b", "office.a"] {
            all.call("register", vec![name.into(), URI.into()]).await;
        }
        let mut lab = client(&server, "127.0.0.3", family, Serializer::Json).await;
        let remove = |prefix: Value, regex: Value| vec![Value::None, prefix, regex];
        for (method, args) in [
            ("register", vec!["office.b".into(), URI.into()]),
            ("register", vec!["la".into(), URI.into()]),
            ("set_metadata", vec!["office.a".into(), Value::List(vec![])]),
            ("remove", vec!["office.a".into()]),
            ("remove", remove("la".into(), Value::None)),
            ("remove", remove(Value::None, ".*a$".into())),
            ("remove", remove(Value::None, "(lab|office)".into())),
        ] {
            let text = lab.refusal(method, args.clone()).await;
            assert!(
                text.starts_with("NamingError: denied: "),
                "{method} {args:?}: {text}"
            );
            assert!(text.contains("from 127.0.0.3; "), "{text}");
        }
        assert_eq!(all.call("count", vec![]).await, Value::Int(4));
        // What a pattern matches decides, not its text, if the client may read.
        let mut reader = client(&server, "127.0.0.8", family, Serializer::Json).await;
        reader
            .refusal("remove", remove(Value::None, ".*a$".into()))
            .await;
        let removed = reader
            .call("remove", remove(Value::None, ".*b\\.b$".into()))
            .await;
        assert_eq!(removed, Value::Int(1));
        assert_eq!(
            lab.call("remove", remove("lab.".into(), Value::None)).await,
            Value::Int(1)
        );
        assert_eq!(
            all.call("remove", vec!["office.a".into()]).await,
            Value::Int(1)
        );
    }
}

#[tokio::test]
async fn a_refusal_tells_nothing_about_names_to_a_client_that_may_not_read() {
    let server = server().await;
    let bad_tags = || Value::List(vec![Value::Int(1)]);
    for family in FAMILIES {
        let mut all = client(&server, "127.0.0.5", family, Serializer::Json).await;
        all.call("register", vec!["office.a".into(), URI.into()])
            .await;
        let mut lab = client(&server, "127.0.0.3", family, Serializer::Json).await;
        for (method, args) in [
            ("register", vec![URI.into(), Value::Bool(true), bad_tags()]),
            ("register", vec![URI.into(), Value::Bool(true)]),
            ("set_metadata", vec![bad_tags()]),
            ("set_metadata", vec![Value::List(vec![])]),
            ("remove", vec![]),
        ] {
            for name in ["office.a", "office.b", "Pyro.NameServer"] {
                let args = [vec![name.into()], args.clone()].concat();
                let text = lab.refusal(method, args.clone()).await;
                let expected = format!("NamingError: denied: changing the name '{name}' from ");
                assert!(text.starts_with(&expected), "{method} {args:?}: {text}");
            }
        }
        for regex in ["office.a$", "office.b$", ".*[ab]$"] {
            let args = vec![Value::None, Value::None, regex.into()];
            let text = lab.refusal("remove", args).await;
            assert!(text.starts_with("NamingError: denied: "), "{regex}: {text}");
        }
        // The names that it may change are no secret.
        let own = vec![Value::None, Value::None, "lab.x+$".into()];
        let text = lab.refusal("remove", own).await;
        assert!(text.starts_with("NamingError: denied: "), "{text}");
        let own = vec![Value::None, Value::None, r"lab\.x+$".into()];
        assert_eq!(lab.call("remove", own).await, Value::Int(0));
        // To a client that may change its own names, those of others are as if they were free.
        let mut own = client(&server, "127.0.0.11", family, Serializer::Json).await;
        for (method, args) in [
            ("register", vec![URI.into(), Value::Bool(true), bad_tags()]),
            ("set_metadata", vec![bad_tags()]),
            ("set_metadata", vec![Value::List(vec![])]),
        ] {
            let mut texts = Vec::new();
            for name in ["office.a", "office.b"] {
                let args = [vec![name.into()], args.clone()].concat();
                texts.push(own.refusal(method, args).await.replace(name, "NAME"));
            }
            assert_eq!(texts[0], texts[1], "{method} {args:?}");
        }
        for name in ["office.a", "office.b"] {
            let removed = own.call("remove", vec![name.into()]).await;
            assert_eq!(removed, Value::Int(0), "{name}");
        }
        assert_eq!(all.call("count", vec![]).await, Value::Int(2));
    }
}

#[tokio::test]
async fn a_client_with_a_right_to_its_own_names_changes_no_others() {
    let server = server().await;
    let tags = || Value::List(vec!["tag".into()]);
    let many = |prefix: Value, regex: Value| vec![Value::None, prefix, regex];
    for family in FAMILIES {
        let mut one = client(&server, "127.0.0.9", family, Serializer::Json).await;
        let mut other = client(&server, "127.0.0.10", family, Serializer::Json).await;
        let mut all = client(&server, "127.0.0.5", family, Serializer::Json).await;
        for name in ["lab.1", "lab.2", "dome.1"] {
            let args = vec![name.into(), URI.into(), Value::Bool(true)];
            one.call("register", args).await;
        }
        let register = |name: &str| vec![name.into(), URI.into()];
        other.call("register", register("lab.3")).await;
        all.call("register", register("lab.4")).await;
        for name in ["lab.1", "lab.4"] {
            for (method, args) in [
                ("register", register(name)),
                ("set_metadata", vec![name.into(), tags()]),
                ("remove", vec![name.into()]),
            ] {
                let text = other.refusal(method, args).await;
                let expected =
                    format!("NamingError: denied: changing the name '{name}' from 127.0.0.10; ");
                assert!(text.starts_with(&expected), "{method}: {text}");
                assert!(text.contains("registered itself"), "{method}: {text}");
            }
            let safely = vec![name.into(), URI.into(), Value::Bool(true)];
            let text = other.refusal("register", safely).await;
            assert_eq!(
                text,
                format!("NamingError: name already registered: {name}")
            );
        }
        // The client is known on another connection, too.
        let mut one = client(&server, "127.0.0.9", family, Serializer::Serpent).await;
        one.call("register", register("lab.1")).await;
        one.call("set_metadata", vec!["lab.1".into(), tags()]).await;
        for (args, count) in [
            (vec!["lab.2".into()], 1),
            (vec!["gone".into()], 0),
            (many("lab.".into(), Value::None), 1),
            (many(Value::None, ".*[34]$".into()), 0),
            (many(Value::None, ".*1$".into()), 1),
        ] {
            let removed = one.call("remove", args.clone()).await;
            assert_eq!(removed, Value::Int(count), "{args:?}");
        }
        // What a client with the right to all names registers is nobody's.
        all.call("register", register("lab.3")).await;
        other.refusal("remove", vec!["lab.3".into()]).await;
        let rest = all.call("remove", many("lab.".into(), Value::None)).await;
        assert_eq!(rest, Value::Int(2));
    }
}

#[tokio::test]
async fn a_batch_ends_at_the_first_call_that_is_denied() {
    let server = server().await;
    let mut lab = client(&server, "127.0.0.7", Family::Pyro4, Serializer::Json).await;
    let call = |name: &str| {
        let args = Value::Tuple(vec![name.into(), URI.into()]);
        Value::Tuple(vec!["register".into(), args, Value::Dict(vec![])])
    };
    let calls = vec![call("lab.1"), call("lab.2"), call("office"), call("lab.3")];
    let batch = Call {
        args: Value::List(calls),
        ..Call::new("Pyro.NameServer", "<batch>", vec![])
    };
    let flags = Flags {
        batch: true,
        ..Flags::default()
    };
    let frame = lab.invoke_with(&batch, flags);
    lab.send(&frame).await;
    let reply = lab.receive().await.unwrap();
    let Value::List(results) = lab.value(&reply) else {
        panic!("no list");
    };
    assert_eq!(results.len(), 3, "{results:?}");
    let mut all = client(&server, "127.0.0.5", Family::Pyro4, Serializer::Json).await;
    assert_eq!(all.call("count", vec![]).await, Value::Int(3));
}

#[tokio::test]
async fn new_rules_hold_on_open_connections() {
    let rules = AccessRules::default();
    let shared = rules.clone();
    let server = Server::start_with(|config| config.clients.access = shared).await;
    let mut client = client(&server, "127.0.0.2", Family::Pyro5, Serializer::Serpent).await;
    client.call("count", vec![]).await;
    rules.set(Access::parse("[[rule]]\nwho = 'unix'\nmay = 'read'\n").unwrap());
    let text = client.refusal("count", vec![]).await;
    assert!(
        text.starts_with("NamingError: denied: reading names from 127.0.0.2; "),
        "{text}"
    );
    rules.set(Access::default());
    client.call("count", vec![]).await;
}
