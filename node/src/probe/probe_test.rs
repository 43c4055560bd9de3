//! The prober against listeners of all kinds. Real daemons are tried in `tests/scenarios/name_health`.

use std::sync::atomic::{AtomicUsize, Ordering};

use hearth_wire::frame::EncodeOptions;
use hearth_wire::{Family, Frame, MessageType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixListener};

use super::*;

const PATIENCE: Duration = hearth_test_support::PATIENCE;

const CONNECT: Plan = Plan {
    shakes_hands: false,
    patience: PATIENCE,
    is_spread: false,
};

const SHAKE_HANDS: Plan = Plan {
    shakes_hands: true,
    ..CONNECT
};

fn local(port: u16) -> Address {
    Address::Tcp("127.0.0.1".into(), port)
}

/// Serves each connection with `serve`. Returns the address and the number of connections so far.
async fn listen<F: Future<Output: Send> + Send + 'static>(
    serve: impl Fn(TcpStream) -> F + Send + 'static,
) -> (Address, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, count) = (
        local(listener.local_addr().unwrap().port()),
        Arc::new(AtomicUsize::new(0)),
    );
    let counted = Arc::clone(&count);
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            counted.fetch_add(1, Ordering::Relaxed);
            tokio::spawn(serve(stream));
        }
    });
    (address, count)
}

#[tokio::test]
async fn checks_tell_listeners_from_the_dead() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let alive_port = tcp.local_addr().unwrap().port();
    let _unix = UnixListener::bind(path("alive")).unwrap();
    hearth_test_support::close_listener(
        std::os::unix::net::UnixListener::bind(path("crashed")).unwrap(),
    );

    let expected = HashMap::from([
        (local(alive_port), Verdict::Alive),
        (Address::Tcp("localhost".into(), alive_port), Verdict::Alive),
        // Only the system's own services have such a port.
        (local(1), Verdict::Refused),
        (Address::Unix(path("alive")), Verdict::Alive),
        (Address::Unix(path("crashed")), Verdict::Refused),
        (Address::Unix(path("elsewhere")), Verdict::Unclear),
    ]);
    for is_spread in [false, true] {
        let (addresses, plan) = (
            expected.keys().cloned().collect(),
            Plan {
                is_spread,
                ..CONNECT
            },
        );
        let found = Prober::new(None).check_all(addresses, plan, PATIENCE).await;
        for (address, verdict) in &expected {
            // With members on other machines, nothing says that the program is on this one.
            let verdict = if is_spread {
                Verdict::Unclear
            } else {
                *verdict
            };
            let is_far = false;
            let expected = Finding { verdict, is_far };
            assert_eq!(found.get(address), Some(&expected), "{address:?}");
        }
    }
}

#[tokio::test]
async fn another_machine_is_told_from_this_one() {
    let prober = Prober::new(None);
    for (location, is_far) in [
        ("127.0.0.1:9092", Some(false)),
        ("localhost:9092", Some(false)),
        ("[::1]:9092", Some(false)),
        ("192.0.2.1:9092", Some(true)),
        ("no-such-host.invalid:9092", None),
    ] {
        assert_eq!(
            prober.is_far(location, PATIENCE).await,
            is_far,
            "{location}"
        );
    }
}

/// The name does not exist. Without a name server this machine cannot know that.
#[tokio::test]
async fn a_host_without_an_address_is_never_alive() {
    let address = Address::Tcp("no-such-host.invalid".into(), 1);
    let prober = Prober::new(None);
    let found = prober
        .check_all(vec![address.clone()], CONNECT, PATIENCE)
        .await;
    let verdict = found[&address].verdict;
    assert!(
        matches!(verdict, Verdict::Silent | Verdict::Hindered(_)),
        "{verdict:?}"
    );
}

#[tokio::test]
async fn more_addresses_than_slots_are_all_tried_and_no_more_than_there_is_time_for() {
    let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = tcp.local_addr().unwrap().port();
    let addresses: Vec<Address> = (0..3 * CHECK_COUNT_MAX)
        .map(|number| Address::Tcp(format!("127.0.{}.{}", number / 200, number % 200 + 1), port))
        .collect();
    let prober = Prober::new(None);
    let found = prober.check_all(addresses.clone(), CONNECT, PATIENCE).await;
    assert_eq!(found.len(), addresses.len());
    let found = prober.check_all(addresses, CONNECT, Duration::ZERO).await;
    assert!(found.is_empty());
}

#[tokio::test]
async fn any_answer_is_alive_and_a_connection_that_only_closes_is_not() {
    let (prober, objects) = (Prober::new(None), BTreeSet::from(["o".to_owned()]));
    let mut endless = Vec::new();
    let frame = Frame::new(
        Family::Pyro5,
        MessageType::ConnectOk,
        0,
        1,
        vec![0; 2 << 20],
    );
    frame
        .encode(&EncodeOptions::default(), &mut endless)
        .unwrap();
    let alive = Outcome::Alive(BTreeSet::new());
    for (answer, outcome) in [
        (b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec(), alive.clone()),
        (b"\x16 is no TLS".to_vec(), alive.clone()),
        (endless, alive),
        // A port forwarder whose program is gone.
        (Vec::new(), Outcome::Failed(Failure::Closed)),
    ] {
        let serve = move |mut stream: TcpStream| {
            let answer = answer.clone();
            async move {
                let _ = stream.read(&mut [0; 4096]).await;
                stream.write_all(&answer).await
            }
        };
        let (address, count) = listen(serve).await;
        for _ in 0..3 {
            let report = prober.check(&address, &objects, SHAKE_HANDS).await;
            assert_eq!(
                (report.finding.verdict, &report.outcome),
                (Verdict::Alive, &outcome)
            );
        }
        assert!(count.load(Ordering::Relaxed) <= 6);
    }
}

#[tokio::test]
async fn a_busy_daemon_gets_one_connection_under_all_its_names_and_stays_alive() {
    let (patience, objects) = (Duration::from_millis(20), BTreeSet::new());
    for (plan, outcome) in [
        (SHAKE_HANDS, Outcome::Failed(Failure::Hung)),
        (CONNECT, Outcome::Alive(BTreeSet::new())),
    ] {
        let listener = std::net::TcpListener::bind(hearth_test_support::reserved_addr()).unwrap();
        let (prober, port) = (Prober::new(None), listener.local_addr().unwrap().port());
        for host in ["127.0.0.1", "127.0.0.1", "localhost", "127.0.0.1"] {
            let address = Address::Tcp(host.into(), port);
            // So that the short time need not suffice for the lookup.
            prober.is_far(&address.to_string(), PATIENCE).await;
            let report = prober
                .check(&address, &objects, Plan { patience, ..plan })
                .await;
            assert_eq!(
                (report.finding.verdict, &report.outcome),
                (Verdict::Alive, &outcome)
            );
        }
        listener.set_nonblocking(true).unwrap();
        let (waiting, _) = listener.accept().unwrap();
        assert!(listener.accept().is_err(), "a second connection waits");

        // On Windows, a full queue refuses.
        drop(listener);
        let address = local(port);
        let report = prober.check(&address, &objects, Plan { patience, ..plan });
        assert_eq!(report.await.finding.verdict, Verdict::Alive);
        drop(waiting);
        let is_gone = async {
            while prober.check(&address, &objects, plan).await.finding.verdict == Verdict::Alive {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(PATIENCE, is_gone).await.unwrap();
    }
}

#[tokio::test]
async fn a_cancelled_check_leaves_its_tls_handshake_open() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (prober, objects) = (Prober::new(None), BTreeSet::new());
    let address = local(listener.local_addr().unwrap().port());
    let hello = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 0x16);
        stream
    };
    let plan = Plan {
        patience: PATIENCE,
        ..SHAKE_HANDS
    };
    let mut stream = tokio::select! {
        report = prober.check(&address, &objects, plan) => panic!("{report:?}"),
        stream = hello => stream,
    };
    let mut rest = Vec::new();
    let end = tokio::time::timeout(Duration::from_millis(100), stream.read_to_end(&mut rest));
    assert!(end.await.is_err(), "the connection was closed");
    drop(prober);
    stream.read_to_end(&mut rest).await.unwrap();
}

#[tokio::test]
async fn a_pause_of_this_process_is_no_timeout() {
    let patience = Duration::from_millis(100);
    let paused = async {
        tokio::task::yield_now().await;
        std::thread::sleep(patience * 2);
        // The answer needs more than one turn of the runtime.
        tokio::time::sleep(Duration::from_millis(1)).await;
    };
    assert_eq!(patiently(patience, paused).await, Some(()));
    assert_eq!(patiently(patience, future::pending::<()>()).await, None);
}
