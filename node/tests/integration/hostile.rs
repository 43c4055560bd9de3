//! Invalid bytes and many clients: a misbehaving client gets an error or is disconnected, other clients are
//! served, and memory stays bounded.

#![allow(clippy::unwrap_used)]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use crate::support;
use crate::support::client::{Client, Entry};
use crate::support::cluster::{Cluster, until};
use flate2::Compression;
use flate2::write::ZlibEncoder;
use hearth_wire::frame::{Annotations, EncodeOptions, FrameDecoder};
use hearth_wire::{Call, Dialect, Family, Flags, Frame, Limits, MessageType, Serializer, Value};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Minimum number of registrations that a well-behaved client completes during the test.
const GOOD_ROUND_COUNT_MIN: usize = 10;

/// The server's processor time until then, as a multiple of its time for the handshakes of the idle clients. Neither the
/// speed of the machine nor its other work counts in this ratio.
const GOOD_ROUNDS_WORK_MAX: u64 = 100;

/// Limit on the resident memory of the server, in KiB.
const RESIDENT_MAX_KIB: u64 = 200 * 1024;

const IDLE_CLIENT_COUNT: usize = 2_000;
const HOSTILE_CLIENT_COUNT: usize = 50;

/// Number of misdeeds after which a client waits until the server has accepted its connections. Otherwise they would pile
/// up on a slow machine until `--max-connections` closes the idle and the good ones.
const UNANSWERED_COUNT_MAX: usize = 25;

fn processor_ticks(process_id: u32) -> u64 {
    let process = procfs::process::Process::new(process_id.try_into().unwrap());
    let stat = process.unwrap().stat().unwrap();
    stat.utime + stat.stime
}

fn allow_many_sockets() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        },
    )
    .unwrap();
}

fn frame(family: Family, kind: MessageType, serializer_id: u16, payload: Vec<u8>) -> Vec<u8> {
    let frame = Frame {
        family,
        kind,
        flags: Flags {
            meta_on_connect: kind == MessageType::Connect && family == Family::Pyro4,
            ..Flags::default()
        },
        seq: 1,
        serializer_id,
        correlation_id: None,
        annotations: Annotations::default(),
        payload,
    };
    let mut bytes = Vec::new();
    frame.encode(&EncodeOptions::default(), &mut bytes).unwrap();
    bytes
}

/// Returns the message with one more of the flags that Pyro4 and Pyro5 share.
fn with_flag(flag: u8, family: Family, mut bytes: Vec<u8>) -> Vec<u8> {
    bytes[9] |= flag;
    if family == Family::Pyro4 {
        let sum = u16::from_be_bytes([bytes[22], bytes[23]]).wrapping_add(flag.into());
        bytes[22..24].copy_from_slice(&sum.to_be_bytes());
    }
    bytes
}

fn connect_message(family: Family) -> Vec<u8> {
    let hello = Value::Dict(vec![
        ("handshake".into(), "hello".into()),
        ("object".into(), "Pyro.NameServer".into()),
    ]);
    let mut payload = Vec::new();
    Dialect::new(family, Serializer::Serpent)
        .encode(&hello, &mut payload)
        .unwrap();
    frame(family, MessageType::Connect, 1, payload)
}

/// 100 MiB of spaces, compressed.
static BOMB: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::best());
    for _ in 0..100 {
        encoder.write_all(&vec![b' '; 1 << 20]).unwrap();
    }
    encoder.finish().unwrap()
});

/// Returns a random payload that no client sends: for the decoder of one serializer, or for all of them.
fn bad_payload(rng: &mut SmallRng) -> Vec<u8> {
    let deep = rng.random_range(150..100_000);
    match rng.random_range(0..12) {
        0 => (0..rng.random_range(0..2_000)).map(|_| rng.random()).collect(),
        1 => "[".repeat(deep).into_bytes(),
        2 => format!("{}{}", "(".repeat(deep), ")".repeat(deep)).into_bytes(),
        3 => vec![0x91; deep],
        4 => b"(\x01\x00\x00\x00".repeat(deep),
        5 => vec![0xdd, 0xff, 0xff, 0xff, 0xff],
        6 => b"[\xff\xff\xff\x7f".to_vec(),
        // Each level refers twice to the previous one: copied, that makes 2^40 values.
        7 => {
            let mut bytes = vec![0xa8, 2, 0, 0, 0, b'N', b'N'];
            for level in 0_u32..40 {
                bytes = [&[0xa8, 2, 0, 0, 0], bytes.as_slice(), b"r", &level.to_le_bytes()].concat();
            }
            bytes
        }
        8 => b"\x80\x04\x95\x1d\x00\x00\x00\x00\x00\x00\x00\x8c\x05posix\x94\x8c\x06system\x94\x93\x94\x8c\x02id\x94\x85\x94R\x94.".to_vec(),
        9 => format!("('Pyro.NameServer','list',(),{{'regex':'{}'}})", "(a*)*".repeat(200)).into_bytes(),
        10 => b"[],".repeat(rng.random_range(1..600_000)),
        _ => format!("{{{}}}", (0..20_000).map(|n| format!("{n}:{n},")).collect::<String>()).into_bytes(),
    }
}

/// Connects and misbehaves once, in a random way.
fn misbehave(rng: &mut SmallRng, port: u16) -> std::io::Result<()> {
    let family = if rng.random() {
        Family::Pyro4
    } else {
        Family::Pyro5
    };
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_millis(200)))?;
    stream.set_write_timeout(Some(Duration::from_millis(500)))?;
    if rng.random_bool(0.6) {
        stream.write_all(&connect_message(family))?;
        let mut reply = [0; 4096];
        let _ = stream.read(&mut reply)?;
    }
    let kind = if rng.random_bool(0.8) {
        MessageType::Invoke
    } else {
        MessageType::Connect
    };
    let serializer_id = rng.random_range(0..8);
    let mut bytes = match rng.random_range(0..9) {
        // Random bytes.
        0 => (0..rng.random_range(1..4_000))
            .map(|_| rng.random())
            .collect(),
        // A payload length without the payload, possibly beyond the range of the field.
        1 => {
            let mut bytes = frame(family, kind, 1, Vec::new());
            bytes[12..16].copy_from_slice(&rng.random_range(1_u32..u32::MAX).to_be_bytes());
            bytes
        }
        // A message with one bit changed.
        2 => {
            let mut bytes = frame(family, kind, serializer_id, bad_payload(rng));
            let index = rng.random_range(0..bytes.len().min(60));
            bytes[index] ^= 1 << rng.random_range(0..8);
            bytes
        }
        // A small message that inflates to 100 MiB, or does not inflate.
        3 => {
            let bomb = if rng.random() {
                BOMB.clone()
            } else {
                b"no zlib".to_vec()
            };
            with_flag(2, family, frame(family, kind, 1, bomb))
        }
        // A large message within the limits.
        4 => frame(
            family,
            kind,
            1,
            vec![b'x'; rng.random_range(100_000..2_000_000)],
        ),
        // Many calls whose replies may stay unread.
        5 => {
            let mut payload = Vec::new();
            let call = Call::new("Pyro.NameServer", "list", Vec::new());
            call.encode(Dialect::new(family, Serializer::Serpent), &mut payload)
                .unwrap();
            frame(family, MessageType::Invoke, 1, payload).repeat(2_000)
        }
        // One message with very many calls.
        6 => {
            let calls = "('ping',(),{}),".repeat(rng.random_range(1..45_000));
            let batch = format!("('Pyro.NameServer','<batch>',[{calls}],None)");
            with_flag(
                8,
                family,
                frame(family, MessageType::Invoke, 1, batch.into_bytes()),
            )
        }
        _ => frame(family, kind, serializer_id, bad_payload(rng)),
    };
    if rng.random_bool(0.2) {
        bytes.truncate(rng.random_range(0..=bytes.len()));
    }
    stream.write_all(&bytes)?;
    if rng.random() {
        let mut reply = [0; 4096];
        while stream.read(&mut reply)? > 0 {}
    }
    Ok(())
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// The time for which clients misbehave.
fn duration() -> Duration {
    Duration::from_secs(number("HEARTH_HOSTILE_SECONDS").unwrap_or(8))
}

#[test]
#[ignore = "slow"]
fn misbehaving_clients_harm_nobody_and_memory_stays_bounded() {
    allow_many_sockets();
    let seed = hearth_test_support::seed();
    // Among these clients, a call to an unoptimised server on a busy machine can outlast the default timeout.
    let server = support::start_large_node(&[
        "-n",
        "127.0.0.1",
        "-p",
        "0",
        "--log-level=error",
        "--call-timeout=120",
    ]);
    let (port, id) = (server.port(), server.id());

    let mut idle: Vec<Client> = (0..IDLE_CLIENT_COUNT)
        .map(|_| Client::connect(port).unwrap())
        .collect();
    let yardstick = processor_ticks(id);
    let with_idle_kib = support::memory_kib(id, "VmRSS:");

    let end = Instant::now() + duration();
    // Dropped by a failure too, after which the threads would starve the other tests.
    let running = Arc::new(());
    let misdeed_count = Arc::new(AtomicUsize::new(0));
    let hostile: Vec<_> = (0..HOSTILE_CLIENT_COUNT)
        .map(|number| {
            let (running, misdeed_count) = (Arc::downgrade(&running), Arc::clone(&misdeed_count));
            std::thread::spawn(move || {
                let mut rng = SmallRng::seed_from_u64(seed ^ number as u64);
                for count in (1..).take_while(|_| running.strong_count() > 0) {
                    // A connection that the server closes midway is a correct outcome.
                    let _ = misbehave(&mut rng, port);
                    misdeed_count.fetch_add(1, Ordering::Relaxed);
                    if count % UNANSWERED_COUNT_MAX == 0 {
                        Client::connect(port).unwrap();
                    }
                }
            })
        })
        .collect();

    let mut good = Client::connect(port).unwrap();
    let mut round = 0;
    while Instant::now() < end || round <= GOOD_ROUND_COUNT_MIN {
        let entry = Entry {
            uri: format!("PYRO:o{round}@h:1"),
            tags: ["t".to_owned()].into(),
        };
        good.register("good", &entry).unwrap();
        let found = good.call("lookup", vec!["good".into()], vec![]).unwrap();
        assert!(
            matches!(&found, Value::Uri(uri) if uri.to_string() == entry.uri),
            "{found:?}"
        );
        if round <= GOOD_ROUND_COUNT_MIN {
            let work = processor_ticks(id) - yardstick;
            println!("round {round}: {work} ticks, and {yardstick} for the idle clients");
            assert!(
                work < GOOD_ROUNDS_WORK_MAX * yardstick,
                "a good client was hardly served"
            );
        }
        round += 1;
    }
    drop(running);
    for thread in hostile {
        thread.join().unwrap();
    }
    for client in idle.iter_mut().step_by(40) {
        client.count().unwrap();
    }
    let peak_kib = support::memory_kib(id, "VmHWM:");
    println!(
        "{} misdeeds, {round} good rounds, {with_idle_kib} KiB with {IDLE_CLIENT_COUNT} idle clients, peak {peak_kib} KiB",
        misdeed_count.load(Ordering::Relaxed)
    );
    assert!(
        peak_kib < RESIDENT_MAX_KIB,
        "memory peaked at {peak_kib} KiB"
    );
}

/// Number of names in the registry of a cluster while clients call every method.
const NAME_COUNT: u64 = 30_000;

/// Number of clients that register the names, and number of registrations in one of their messages. The calls
/// of one message become durable one after the other, so many clients fill a registry faster.
const FILLER_COUNT: u64 = 150;
const BATCH_LEN: usize = 100;

/// Limit on the resident memory of a node of that cluster, in KiB.
const FULL_RESIDENT_MAX_KIB: u64 = 250 * 1024;

/// The methods of all objects. Methods that change the cluster also accept callers from this host, so their
/// arguments never name a member.
const METHODS: [(&str, &[&str]); 5] = [
    (
        "Pyro.NameServer",
        &[
            "count",
            "list",
            "lookup",
            "ping",
            "register",
            "remove",
            "set_metadata",
            "yplookup",
            "__class__",
        ],
    ),
    (
        "Pyro.Daemon",
        &[
            "close_stream",
            "get_metadata",
            "get_next_stream_item",
            "info",
            "ping",
            "registered",
        ],
    ),
    (
        "Hearth.Cluster",
        &[
            "add",
            "authorize",
            "challenge",
            "health",
            "members",
            "promote",
            "remove",
            "status",
            "transfer_leader",
        ],
    ),
    (
        "Hearth.Registry",
        &[
            "events",
            "find",
            "get",
            "grant_lease",
            "history",
            "register",
            "register_unique",
            "remove",
            "renew_lease",
            "revoke_lease",
            "undo",
            "undo_since",
        ],
    ),
    ("Nobody", &["list"]),
];

/// Returns a value that a method may not expect. No text in it is a name of another client, or a prefix of one.
fn hostile_value(rng: &mut SmallRng) -> Value {
    let patterns = [
        r"hostile\.x(a*)*\1(?=b)",
        r"hostile\.[ab]*a[ab]{2000}c",
        r"hostile\.(?:a?){2000}a{2000}",
        r"hostile\.(",
    ];
    let text = |len: usize| Value::Str(format!("hostile.{}", "x".repeat(len)));
    match rng.random_range(0..11) {
        0 => Value::None,
        1 => Value::Bool(true),
        2 => Value::Int(*[0, -1, i64::MIN, i64::MAX, 1 << 53].choose(rng).unwrap()),
        3 => Value::Float(f64::NAN),
        4 => text(rng.random_range(0..100)),
        5 => text(rng.random_range(0..1_000_000)),
        6 => Value::Bytes(vec![0xff; 1_000]),
        7 => Value::List((0..rng.random_range(0..2_000)).map(text).collect()),
        8 => (0..180).fold(text(1), |inner, _| Value::List(vec![inner])),
        9 => Value::Dict(vec![(text(2), text(3))]),
        _ => (*patterns.choose(rng).unwrap()).into(),
    }
}

/// Calls a random method; some calls are removals by pattern.
fn call_something(client: &mut Client, rng: &mut SmallRng) -> std::io::Result<()> {
    let (object, methods) = METHODS.choose(rng).unwrap();
    let method = *methods.choose(rng).unwrap();
    let count = rng.random_range(0..4);
    let args = match method {
        "remove" if rng.random() => vec![Value::None, Value::None, hostile_value(rng)],
        "list" if rng.random_ratio(1, 4) => Vec::new(),
        _ => (0..count).map(|_| hostile_value(rng)).collect(),
    };
    match client.call_object(object, method, args, vec![]) {
        // An exception is an answer.
        Err(error) if error.to_string().starts_with("raised: ") => Ok(()),
        told => told.map(drop),
    }
}

/// Registers the names of a full registry, from `first` on in steps of `step`.
fn fill(port: u16, first: u64, step: u64) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let mut decoder = FrameDecoder::new(Limits::default(), None);
    let mut exchange = |bytes: &[u8]| {
        stream.write_all(bytes).unwrap();
        loop {
            if let Some(frame) = decoder.next_frame().unwrap() {
                return frame;
            }
            let mut buffer = [0; 65_536];
            let len = stream.read(&mut buffer).unwrap();
            assert_ne!(len, 0, "the server has closed");
            decoder.push(&buffer[..len]);
        }
    };
    exchange(&connect_message(Family::Pyro5));
    let numbers: Vec<u64> = (first..NAME_COUNT)
        .step_by(usize::try_from(step).unwrap())
        .collect();
    for numbers in numbers.chunks(BATCH_LEN) {
        let calls: String = numbers
            .iter()
            .map(|n| {
                format!("('register',('full.{n:06}','PYRO:obj_{n}@machine.example:4000'),{{}}),")
            })
            .collect();
        let batch = format!("('Pyro.NameServer','<batch>',[{calls}],None)");
        let batch = frame(Family::Pyro5, MessageType::Invoke, 1, batch.into_bytes());
        let batch = with_flag(8, Family::Pyro5, batch);
        // The error of a call is an item of the result. On a busy machine, a call may miss its deadline.
        until("the batch is registered", || {
            let reply = exchange(&batch);
            let text = String::from_utf8_lossy(&reply.payload);
            assert!(!reply.flags.exception, "{text}");
            let has_failed = text.contains("_ExceptionWrapper");
            if has_failed {
                let is_late = text.contains("outcome unknown: ") || text.contains("no quorum: ");
                assert!(is_late || text.contains("nothing was changed: "), "{text}");
            }
            !has_failed
        });
    }
}

#[test]
#[ignore = "slow"]
fn whatever_is_called_a_full_cluster_serves_and_memory_stays_bounded() {
    let seed = hearth_test_support::seed();
    // All fillers together have 15,000 writes under way, which outlast the default timeout on a busy machine.
    let mut cluster = Cluster::found_with(3, |_| vec!["--call-timeout=120"]);
    let ports: Vec<u16> = cluster
        .ids()
        .iter()
        .map(|&id| cluster.node(id).port())
        .collect();
    std::thread::scope(|scope| {
        for first in 0..FILLER_COUNT {
            let port = ports[usize::try_from(first).unwrap() % ports.len()];
            scope.spawn(move || fill(port, first, FILLER_COUNT));
        }
    });

    let filled = cluster.client(1).count().unwrap();
    assert_eq!(filled, Value::Int(i64::try_from(NAME_COUNT).unwrap() + 1));

    let end = Instant::now() + duration();
    let call_count = AtomicUsize::new(0);
    let mut rounds = 0;
    std::thread::scope(|scope| {
        // Dropped when the good clients are done, or have failed.
        let running = Arc::new(());
        for number in 0..18_u64 {
            let port = ports[usize::try_from(number).unwrap() % ports.len()];
            let (running, call_count) = (Arc::downgrade(&running), &call_count);
            scope.spawn(move || {
                let mut rng = SmallRng::seed_from_u64(seed ^ number);
                while running.strong_count() > 0 {
                    // When the server closes a connection because of a call on it, the client opens another
                    // one.
                    let Ok(mut client) = Client::connect(port) else {
                        continue;
                    };
                    while running.strong_count() > 0
                        && call_something(&mut client, &mut rng).is_ok()
                    {
                        call_count.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
        let mut good: Vec<Client> = ports
            .iter()
            .map(|&port| Client::connect(port).unwrap())
            .collect();
        while Instant::now() < end || rounds <= GOOD_ROUND_COUNT_MIN {
            let uri = format!("PYRO:o{rounds}@h:1");
            let entry = Entry {
                uri: uri.clone(),
                tags: ["t".to_owned()].into(),
            };
            let at = rounds % good.len();
            good[at].register("good", &entry).unwrap();
            // The other nodes must have it now.
            let other = (at + 1) % good.len();
            assert_eq!(good[other].lookup("good").unwrap(), uri);
            rounds += 1;
        }
    });

    let removal = vec![Value::None, "hostile.".into()];
    cluster.client(1).call("remove", removal, vec![]).unwrap();
    for id in cluster.ids() {
        let peak_kib = support::memory_kib(cluster.node(id).id(), "VmHWM:");
        println!(
            "node {id}: peak {peak_kib} KiB with {NAME_COUNT} names and {} calls; {rounds} good rounds in all",
            call_count.load(Ordering::Relaxed)
        );
        assert!(
            peak_kib < FULL_RESIDENT_MAX_KIB,
            "node {id}: {peak_kib} KiB"
        );
    }
    // The data directories must open again. The name server counts itself.
    for id in cluster.ids() {
        drop(cluster.take(id));
        cluster.start(id, &[]);
        let count = cluster.client(id).count().unwrap();
        assert_eq!(count, Value::Int(i64::try_from(NAME_COUNT).unwrap() + 2));
    }
}

/// Returns a batch of 2.5 kB in marshal: a list, and a lookup of 280 references to one list of 1,000 values.
fn expanding_batch() -> Vec<u8> {
    let text = |text: &str| [&b"z"[..], &[text.len() as u8], text.as_bytes()].concat();
    let counted = |kind: u8, count: u32| [&[kind][..], &count.to_le_bytes()].concat();
    let referable_list = b'[' | 0x80;
    let parts = [
        counted(b'(', 4),
        text("Pyro.NameServer"),
        text("<batch>"),
        counted(b'[', 2),
        counted(b'(', 3),
        text("list"),
        counted(b'(', 0),
        b"{0".to_vec(),
        counted(b'(', 3),
        text("lookup"),
        counted(b'(', 1),
        counted(b'[', 280),
        counted(referable_list, 1000),
        vec![b'N'; 1000],
        counted(b'r', 0).repeat(279),
        b"{0{0".to_vec(),
    ];
    let message = frame(Family::Pyro4, MessageType::Invoke, 3, parts.concat());
    with_flag(8, Family::Pyro4, message)
}

/// Regression test: a short call can decode to megabytes, which it holds while it waits.
#[test]
#[ignore = "slow"]
fn short_calls_that_expand_take_the_memory_of_few() {
    const CLIENT_COUNT: usize = 40;
    let server = support::start_large_node(&["-n", "127.0.0.1", "-p", "0"]);
    let connect = || Client::connect(server.port()).unwrap();
    let large = Entry {
        uri: format!("PYRO:{}@h:1", "o".repeat(900_000)),
        tags: [].into(),
    };
    for number in 0..10 {
        until("it is registered", || {
            connect().register(&format!("n{number}"), &large).is_ok()
        });
    }
    // These clients read nothing, so each further list has to wait for memory.
    let mut readers: Vec<Client> = (0..8).map(|_| connect()).collect();
    for reader in &mut readers {
        reader.send("list").unwrap();
    }
    for reader in &mut readers[..4] {
        let _ = reader.wait_for_bytes();
    }
    let before = support::memory_kib(server.id(), "VmHWM:");
    let mut streams = Vec::new();
    for _ in 0..CLIENT_COUNT {
        let mut stream = TcpStream::connect(("127.0.0.1", server.port())).unwrap();
        stream.write_all(&connect_message(Family::Pyro4)).unwrap();
        assert!(stream.read(&mut [0; 1 << 16]).unwrap() > 0);
        stream.write_all(&expanding_batch()).unwrap();
        streams.push(stream);
    }
    for stream in &mut streams {
        let _ = stream.read(&mut [0]);
    }
    let grown = (support::memory_kib(server.id(), "VmHWM:") - before) >> 10;
    assert!(grown < 200, "{grown} MiB more, for {CLIENT_COUNT} clients");
}
