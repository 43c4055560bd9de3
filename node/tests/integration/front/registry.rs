//! The object `Hearth.Registry`: pages of names, and changes.

use hearth_node::config::SerializerSet;
use hearth_wire::{Call, Family, Flags, Serializer, Value};

use super::peer::{FAMILIES, Peer, SERIALIZERS, Server};

const URI: &str = "PYRO:obj@localhost:4001";

/// Calls a method of `Hearth.Registry`. The error is the exception as `Class: text`.
async fn call(peer: &mut Peer, method: &str, args: Vec<Value>) -> Result<Value, String> {
    let call = Call::new("Hearth.Registry", method, args);
    let frame = peer.invoke_with(&call, Flags::default());
    peer.send(&frame).await;
    let reply = peer.receive().await.unwrap();
    match reply.flags.exception {
        true => Err(peer.exception(&reply)),
        false => Ok(peer.value(&reply)),
    }
}

fn item<'a>(value: &'a Value, key: &str) -> &'a Value {
    let Value::Dict(items) = value else {
        panic!("no dict: {value:?}");
    };
    let found = items.iter().find(|(name, _)| name.as_str() == Some(key));
    &found.unwrap_or_else(|| panic!("no {key} in {items:?}")).1
}

/// Returns the names of a page, in its order.
fn names(page: &Value) -> Vec<&str> {
    let Value::List(names) = item(page, "names") else {
        panic!("no list: {page:?}");
    };
    let name = |entry| item(entry, "name").as_str().unwrap();
    names.iter().map(name).collect()
}

fn query(key: &str, value: Value) -> Vec<Value> {
    vec![Value::Dict(vec![(key.into(), value)])]
}

async fn server_with_names() -> Server {
    let server =
        Server::start_with(|config| config.clients.pyro4_serializers = SerializerSet::ALL).await;
    let mut client = server.client(Family::Pyro5, Serializer::Serpent).await;
    for (name, tag) in [("lab.a", "x"), ("lab.b", "y"), ("old.lab", "x"), ("z", "z")] {
        let tags = Value::List(vec![tag.into(), "all".into()]);
        let args = vec![name.into(), URI.into(), Value::Bool(false), tags];
        client.call("register", args).await;
    }
    server
}

#[tokio::test]
async fn names_are_found_by_each_condition_in_every_serializer() {
    let server = server_with_names().await;
    let texts = |texts: &[&str]| Value::List(texts.iter().map(|text| (*text).into()).collect());
    for family in FAMILIES {
        for serializer in SERIALIZERS {
            let mut peer = server.client(family, serializer).await;
            for (args, expected) in [
                (vec![], &["lab.a", "lab.b", "old.lab", "z"][..]),
                (query("prefix", "lab".into()), &["lab.a", "lab.b"]),
                (
                    query("contains", "lab".into()),
                    &["lab.a", "lab.b", "old.lab"],
                ),
                (
                    query("regex", ".*[ab]$".into()),
                    &["lab.a", "lab.b", "old.lab"],
                ),
                (
                    query("metadata_all", texts(&["all", "x"])),
                    &["lab.a", "old.lab"],
                ),
                (query("metadata_any", texts(&["y", "z"])), &["lab.b", "z"]),
            ] {
                let page = call(&mut peer, "find", args.clone()).await.unwrap();
                assert_eq!(names(&page), expected, "{family:?} {serializer:?} {args:?}");
                assert_eq!(*item(&page, "registered"), Value::Int(4));
                assert_eq!(*item(&page, "total"), Value::Int(expected.len() as i64));
            }
            let first = call(
                &mut peer,
                "find",
                vec![Value::None, Value::None, Value::Int(3)],
            );
            let first = first.await.unwrap();
            assert_eq!(names(&first), ["lab.a", "lab.b", "old.lab"]);
            let Value::List(found) = item(&first, "names") else {
                panic!("no list: {first:?}");
            };
            let time = item(&found[0], "changed_at").as_str().unwrap();
            assert!(time.ends_with('Z'), "{time}");
            let rest = call(
                &mut peer,
                "find",
                vec![Value::None, item(&first, "next").clone()],
            );
            assert_eq!(names(&rest.await.unwrap()), ["z"]);
        }
    }
}

#[tokio::test]
async fn wrong_arguments_are_explained() {
    let server = server_with_names().await;
    let mut peer = server.client(Family::Pyro5, Serializer::Serpent).await;
    for (method, args, start) in [
        (
            "find",
            query("regex", "(".into()),
            "NamingError: invalid regex: ",
        ),
        (
            "find",
            query("suffix", "a".into()),
            "ValueError: unknown key",
        ),
        (
            "find",
            vec!["a".into()],
            "TypeError: find() argument query ",
        ),
        ("events", vec!["yesterday".into()], "ValueError: "),
        (
            "events",
            vec![Value::None, Value::Int(0)],
            "ValueError: invalid limit 0",
        ),
    ] {
        let text = call(&mut peer, method, args).await.unwrap_err();
        assert!(text.starts_with(start), "{text}");
    }
}

#[tokio::test]
async fn a_node_that_keeps_no_changes_says_so() {
    let server = server_with_names().await;
    let mut peer = server.client(Family::Pyro5, Serializer::Serpent).await;
    let changes = call(&mut peer, "events", vec![]).await.unwrap();
    assert_eq!(*item(&changes, "reset"), Value::Bool(true));
    assert_eq!(*item(&changes, "events"), Value::List(vec![]));
    assert!(item(&changes, "revision").as_str().unwrap().contains('.'));
}
