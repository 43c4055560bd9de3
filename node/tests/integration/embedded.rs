//! Name servers embedded in another program.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

#[path = "../../examples/own_event_loop.rs"]
#[allow(dead_code)]
mod own_event_loop;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::support::PATIENCE;
use crate::support::client::{Client, Entry};
use crate::support::cluster::{item, until};
use hearth_node::config::{AutocleanConfig, Bind, Bootstrap, ClusterKeys, NodeConfig, PeerConfig};
use hearth_node::start_ns;
use hearth_test_support::{reserved_addrs, reserved_port};
use hearth_wire::Value;

fn at_any_port() -> NodeConfig {
    let mut config = NodeConfig::default();
    config.listen.bind = Bind::tcp("localhost", 0);
    config
}

/// Returns the configuration of a server that removes entries whose objects are gone for `grace`.
fn cleaning(grace: Duration) -> NodeConfig {
    NodeConfig {
        autoclean: Some(AutocleanConfig {
            period: Duration::from_millis(20),
            probe_timeout: Duration::from_secs(1),
            grace,
            guard: Some(grace * 20),
        }),
        ..at_any_port()
    }
}

fn port_of(uri: &str) -> u16 {
    let (_, port) = uri.rsplit_once(':').unwrap();
    port.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_servers_live_in_one_process_and_stop_apart() {
    let first = start_ns(at_any_port()).await.unwrap();
    let second = start_ns(at_any_port()).await.unwrap();
    let ports = [port_of(first.uri()), port_of(second.uri())];
    let counts = tokio::task::spawn_blocking(move || {
        ports.map(|port| Client::connect(port).unwrap().count().unwrap())
    })
    .await
    .unwrap();
    assert_eq!(counts, [Value::Int(1), Value::Int(1)]);

    first.shutdown().await;
    let reached =
        tokio::task::spawn_blocking(move || ports.map(|port| Client::connect(port).is_ok()))
            .await
            .unwrap();
    assert_eq!(reached, [false, true]);
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_serves_until_its_program_stops_it() {
    let mut config = at_any_port();
    let port = reserved_port();
    config.listen.bind = Bind::tcp("localhost", port);
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let running = tokio::spawn(own_event_loop::run(config, async {
        let _ = stopped.await;
    }));
    let count = tokio::task::spawn_blocking(move || {
        let began = Instant::now();
        loop {
            match Client::connect(port) {
                Ok(mut client) => return client.count().unwrap(),
                Err(_) if began.elapsed() < PATIENCE => {
                    std::thread::sleep(Duration::from_millis(20));
                }
                Err(error) => panic!("{error}"),
            }
        }
    })
    .await
    .unwrap();
    assert_eq!(count, Value::Int(1));
    stop.send(()).unwrap();
    running.await.unwrap().unwrap();
    assert!(
        tokio::task::spawn_blocking(move || Client::connect(port).is_err())
            .await
            .unwrap()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn autoclean_takes_out_what_is_gone_and_nothing_else() {
    let grace = Duration::from_millis(300);
    let ns = start_ns(cleaning(grace)).await.unwrap();
    let port = port_of(ns.uri());
    tokio::task::spawn_blocking(move || {
        let alive = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let alive_port = alive.local_addr().unwrap().port();
        let dead_port = reserved_port();
        let mut client = Client::connect(port).unwrap();
        let mut call = |method, args| client.call_object("Hearth.Registry", method, args, vec![]);
        let lease = call("grant_lease", vec![Value::Int(600)]).unwrap();
        let uri = format!("PYRO:o@127.0.0.1:{dead_port}");
        let leased = vec!["leased".into(), uri.as_str().into(), Value::None, lease];
        call("register", leased).unwrap();
        let began = Instant::now();
        for (name, uri) in [
            ("alive", format!("PYRO:o@127.0.0.1:{alive_port}")),
            ("dead", format!("PYRO:o@127.0.0.1:{dead_port}")),
            ("elsewhere", "PYRONAME:other".to_owned()),
            ("odd", "PYRO:o@127.0.0.1:99999".to_owned()),
        ] {
            let tags = BTreeSet::new();
            client.register(name, &Entry { uri, tags }).unwrap();
        }
        while client.list().unwrap().contains_key("dead") {
            assert!(began.elapsed() < PATIENCE, "it stays");
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(began.elapsed() >= grace);
        let left: Vec<String> = client.list().unwrap().into_keys().collect();
        assert_eq!(left, ["alive", "elsewhere", "leased", "odd"]);
    })
    .await
    .unwrap();
    ns.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn autoclean_waits_and_tells_why_while_most_objects_are_gone() {
    let grace = Duration::from_millis(300);
    let guarded = cleaning(grace);
    let patience = guarded.autoclean.unwrap().guard.unwrap();
    let mut unguarded = guarded.clone();
    unguarded.autoclean.as_mut().unwrap().guard = None;
    for (config, least) in [(guarded, patience), (unguarded, grace)] {
        let ns = start_ns(config).await.unwrap();
        let port = port_of(ns.uri());
        tokio::task::spawn_blocking(move || {
            let mut client = Client::connect(port).unwrap();
            // They exit together, however long their registrations take.
            let listeners = reserved_addrs(5).into_iter().map(|address| {
                let listener = std::net::TcpListener::bind(&address).unwrap();
                let (uri, tags) = (format!("PYRO:o@{address}"), BTreeSet::new());
                client.register(&address, &Entry { uri, tags }).unwrap();
                drop(listener.accept().unwrap());
                listener
            });
            let listeners: Vec<_> = listeners.collect();
            let began = Instant::now();
            drop(listeners);
            let mut told = String::new();
            while !client.list().unwrap().is_empty() {
                assert!(began.elapsed() < PATIENCE, "they stay");
                let health = client.call_object("Hearth.Cluster", "health", vec![], vec![]);
                let reason = item(&health.unwrap(), "reason")
                    .as_str()
                    .unwrap()
                    .to_owned();
                if reason.contains("5 of 5 addresses fail (5 refused)") {
                    told = reason;
                }
                std::thread::sleep(Duration::from_millis(10));
            }
            assert!(began.elapsed() >= least, "{:?}", began.elapsed());
            assert_eq!(told.is_empty(), least == grace, "{told}");
            until("all is well again", || {
                let health = client.call_object("Hearth.Cluster", "health", vec![], vec![]);
                *item(&health.unwrap(), "healthy") == Value::Bool(true)
            });
        })
        .await
        .unwrap();
        ns.shutdown().await;
    }
}

/// An object does this when it comes back at its address, or when it registers itself periodically.
#[tokio::test(flavor = "multi_thread")]
async fn autoclean_leaves_what_registers_the_same_uri_again() {
    let grace = Duration::from_millis(300);
    let ns = start_ns(cleaning(grace)).await.unwrap();
    let port = port_of(ns.uri());
    tokio::task::spawn_blocking(move || {
        let dead_port = reserved_port();
        let entry = Entry {
            uri: format!("PYRO:o@127.0.0.1:{dead_port}"),
            tags: BTreeSet::new(),
        };
        let mut client = Client::connect(port).unwrap();
        client.register("control", &entry).unwrap();
        let began = Instant::now();
        let mut since = None;
        // Well beyond the time after which autoclean removes an entry that is not registered again.
        while since.is_none_or(|since: Instant| since.elapsed() < grace * 3) {
            let registered = Instant::now();
            client.register("back", &entry).unwrap();
            assert!(began.elapsed() < PATIENCE, "the control stays");
            if since.is_none() && !client.list().unwrap().contains_key("control") {
                since = Some(Instant::now());
            }
            std::thread::sleep(Duration::from_millis(10));
            let stays = client.list().unwrap().contains_key("back");
            // After a stall of that length on this host, the entry was not registered again in
            // time.
            assert!(stays || registered.elapsed() >= grace, "it went");
        }
    })
    .await
    .unwrap();
    ns.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_of_a_cluster_can_live_in_one_process() {
    let addrs = reserved_addrs(2);
    let node = |peer_addr: &str, bootstrap| {
        let mut config = at_any_port();
        config.cluster.peers = Some(PeerConfig {
            addr: Some(peer_addr.to_owned()),
            bootstrap,
            keys: ClusterKeys::new([b"the secret of this test".to_vec()]),
            key_file: None,
            tls: None,
        });
        config
    };
    let founders = [(1, addrs[0].clone())].into();
    let mut founder = node(&addrs[0], Bootstrap::Found { founders });
    founder.cluster.node_id = Some(1);
    let learner = Bootstrap::Join {
        seeds: vec![addrs[0].clone()],
        learner: true,
    };
    let first = start_ns(founder).await.unwrap();
    let second = start_ns(node(&addrs[1], learner)).await.unwrap();
    let ports = [port_of(first.uri()), port_of(second.uri())];
    tokio::task::spawn_blocking(move || {
        let [mut first, mut second] = ports.map(|port| Client::connect(port).unwrap());
        let entry = Entry {
            uri: "PYRO:o@h:1".to_owned(),
            tags: BTreeSet::new(),
        };
        second.register("name", &entry).unwrap();
        assert_eq!(first.lookup("name").unwrap(), entry.uri);
        first.remove("name").unwrap();
        assert!(second.lookup("name").is_err());
    })
    .await
    .unwrap();
    second.shutdown().await;
    first.shutdown().await;
}
