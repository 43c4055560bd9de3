//! The life of a node as its user sees it: the lines of `pyro4-ns`, the sources of settings, signals, and the
//! data that survives a restart.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::authority::Authority;
use crate::support::client::{Client, Entry};
use crate::support::cluster::Cluster;
use crate::support::{PATIENCE, Server, hearthd, hearthd_by, start_node};
use crate::text_files::{KEY, write};
use hearth_wire::Value;
use rustix::process::{Pid, Signal, kill_process};

const WARNING: &str = "Warning: anyone who can reach this server can change its names. See --access and --tls-client-ca.";

/// Arguments, environment variables and the expected lines.
type Case<'a> = (&'a [&'a str], &'a [(&'a str, &'a str)], &'a [&'a str]);

/// Returns the lines that the server printed, with its random ports replaced.
fn lines(server: &Server) -> Vec<String> {
    let is_tcp = !server.location().starts_with("./u:");
    let port = is_tcp.then(|| server.port().to_string());
    let mut lines = Vec::new();
    for line in &server.printed {
        let mut line = line.clone();
        if let Some(port) = &port {
            line = line.replace(port, "PORT");
        }
        if let Some((start, number)) = line.rsplit_once(':')
            && start.starts_with("Broadcast server running on ")
            && number.parse::<u16>().is_ok_and(|number| number != 0)
        {
            line = format!("{start}:BCPORT");
        }
        lines.push(line);
    }
    lines
}

#[test]
fn it_ends_with_its_standard_input_if_asked_to() {
    for is_signalled in [false, true] {
        ends_with_its_standard_input(is_signalled);
    }
}

/// Ends the input, and at once sends SIGTERM if `is_signalled`: a program that stops its servers often does both.
fn ends_with_its_standard_input(is_signalled: bool) {
    let mut child = hearthd(&["-p", "0", "--exit-with-stdin"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = child.stdin.take().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("URI = ")));
    // Only the end counts, not what is written before it.
    input.write_all(b"a line\n").unwrap();
    std::thread::sleep(Duration::from_millis(100));
    assert!(child.try_wait().unwrap().is_none());
    drop(input);
    if is_signalled {
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    }
    assert_eq!(lines.next().unwrap().unwrap(), "NS shut down.");
    assert!(child.wait().unwrap().success());
}

/// In memory, nothing is created on a disk, which would need rights there.
#[test]
fn any_user_can_run_it() {
    let mut script = "exec \"$@\"";
    if rustix::process::getuid().is_root() {
        // Opened here, because others may not have access to the directory of the program.
        script = "program=$1; shift; exec 9< \"$program\"; \
                  exec setpriv --reuid=65534 --regid=65534 --clear-groups /proc/self/fd/9 \"$@\"";
    }
    let server = Server::run(hearthd_by(script, &["-p", "0"]));
    let (status, _, log) = server.stop();
    assert!(status.success(), "{log}");
}

#[test]
fn it_prints_the_lines_that_scripts_for_pyro4_ns_read() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("ns.sock").display().to_string();
    let on_socket = [
        format!("NS running on ./u:{socket} (Unix domain socket)"),
        format!("URI = PYRO:Pyro.NameServer@./u:{socket}"),
    ];
    let on_socket: Vec<&str> = on_socket.iter().map(String::as_str).collect();
    let at_localhost = [
        "Not starting broadcast server for localhost.",
        "NS running on localhost:PORT (127.0.0.1)",
        "URI = PYRO:Pyro.NameServer@localhost:PORT",
    ];
    let cases: [Case<'_>; 13] = [
        (&[], &[], &at_localhost),
        (&["-x"], &[], &at_localhost),
        (&["--nathost="], &[], &at_localhost),
        (&["-k", ""], &[], &at_localhost),
        (&[], &[("PYRO_HOST", "localhost")], &at_localhost),
        (
            &["-n", "127.0.0.1", "-k", "secret"],
            &[],
            &[
                "Not starting broadcast server for localhost.",
                "NS running on 127.0.0.1:PORT (127.0.0.1)",
                "URI = PYRO:Pyro.NameServer@127.0.0.1:PORT",
            ],
        ),
        (
            &["--nathost", "ext.example", "--natport", "8888"],
            &[("PYRO_HMAC_KEY", "secret")],
            &[
                "Not starting broadcast server for localhost.",
                "NS running on localhost:PORT (127.0.0.1)",
                "internal URI = PYRO:Pyro.NameServer@localhost:PORT",
                "external URI = PYRO:Pyro.NameServer@ext.example:8888",
            ],
        ),
        (
            &[],
            &[("PYRO_NATHOST", "ext.example")],
            &[
                "Not starting broadcast server for localhost.",
                "NS running on localhost:PORT (127.0.0.1)",
                WARNING,
                "internal URI = PYRO:Pyro.NameServer@localhost:PORT",
                "external URI = PYRO:Pyro.NameServer@ext.example:PORT",
            ],
        ),
        (
            &["-n", "0.0.0.0", "--bchost", "localhost", "--bcport", "0"],
            &[],
            &[
                "Broadcast server running on localhost:BCPORT",
                "NS running on 0.0.0.0:PORT (0.0.0.0)",
                WARNING,
                "URI = PYRO:Pyro.NameServer@0.0.0.0:PORT",
            ],
        ),
        (
            &["-n", ""],
            &[("PYRO_NS_BCPORT", "0"), ("PYRO_NS_BCHOST", "127.0.0.1")],
            &[
                "Broadcast server running on 127.0.0.1:BCPORT",
                "NS running on 0.0.0.0:PORT (0.0.0.0)",
                WARNING,
                "URI = PYRO:Pyro.NameServer@0.0.0.0:PORT",
            ],
        ),
        (
            &["-n", "0.0.0.0", "-x"],
            &[],
            &[
                "NS running on 0.0.0.0:PORT (0.0.0.0)",
                WARNING,
                "URI = PYRO:Pyro.NameServer@0.0.0.0:PORT",
            ],
        ),
        (&["-u", &socket], &[], &on_socket),
        (&["-u", &socket, "-x"], &[], &on_socket),
    ];
    for (args, environment, expected) in cases {
        let mut command = hearthd(args);
        command.args(["-p", "0"]).envs(environment.iter().copied());
        let server = Server::run(command);
        assert_eq!(lines(&server), expected, "{args:?} {environment:?}");
        let (status, printed, log) = server.stop();
        assert_eq!(status.code(), Some(0), "{args:?}: {log}");
        assert_eq!(printed.last().unwrap(), "NS shut down.", "{args:?}");
        if args.contains(&"-k") && args.contains(&"secret") {
            assert!(log.contains("using -k to supply HMAC key"), "{log}");
            assert_eq!(log.lines().count(), 1, "{log}");
        } else {
            assert_eq!(log, "", "a normal start is quiet: {args:?}");
        }
    }
}

#[test]
fn only_a_reachable_server_without_any_check_warns() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "lab");
    let files = authority.issue("ns", Duration::from_secs(1 << 24));
    let (rules, token) = (dir.path().join("rules"), dir.path().join("token"));
    write(&rules, "[[rule]]\nwho = 'anyone'\nmay = 'read'\n");
    write(&token, KEY);
    let tls = format!("--tls-cert {} --tls-key {}", files.certificate, files.key);
    let mutual = format!("{tls} --tls-client-ca {}", authority.file);
    let http = "-n localhost --http 0.0.0.0:0";
    for (options, warns) in [
        (format!("--access {}", rules.display()), false),
        (format!("{mutual} --tls optional"), true),
        (mutual, false),
        (tls, true),
        (http.to_owned(), true),
        (
            format!("{http} --http-token-file {}", token.display()),
            false,
        ),
    ] {
        let mut command = hearthd(&["-n", "0.0.0.0", "-p", "0", "-x"]);
        command.args(options.split(' '));
        let printed = lines(&Server::run(command));
        let warnings: Vec<_> = printed.iter().filter(|it| it.contains("Warning")).collect();
        assert_eq!(warnings, vec![WARNING; usize::from(warns)], "{options}");
    }
}

#[test]
fn the_url_of_the_page_comes_before_the_uri() {
    let dir = tempfile::tempdir().unwrap();
    let files = Authority::new(dir.path(), "lab").issue("ns", Duration::from_secs(1 << 24));
    let tls = format!("--tls-cert {} --tls-key {}", files.certificate, files.key);
    let mut cases = vec![
        ("--http 0".to_owned(), "http://localhost:"),
        ("--http 127.0.0.2:0".to_owned(), "http://127.0.0.2:"),
        // The certificate does not have the name of this machine.
        (format!("--http 0.0.0.0:0 {tls}"), "https://localhost:"),
    ];
    if std::net::TcpListener::bind("[::1]:0").is_ok() {
        cases.push(("--http [::1]:0".to_owned(), "http://[::1]:"));
    }
    for (options, start) in cases {
        let mut command = hearthd(&["-p", "0"]);
        command.args(options.split(' '));
        let server = Server::run(command);
        let mut printed = server.printed.iter();
        let url = printed.find_map(|line| line.strip_prefix("Web page: "));
        let url = url.unwrap_or_else(|| panic!("{:?}", server.printed));
        assert!(url.starts_with(start), "{options}: {url}");
        std::net::TcpStream::connect(url.split('/').nth(2).unwrap()).unwrap();
    }
}

#[test]
fn the_link_pyro4_ns_prints_the_lines_of_the_original_even_with_a_page() {
    let mut command = hearthd(&["-p", "0"]);
    command.arg0("pyro4-ns").env("HEARTH_HTTP", "0");
    assert_eq!(
        lines(&Server::run(command)),
        [
            "Not starting broadcast server for localhost.",
            "NS running on localhost:PORT (127.0.0.1)",
            "Warning: HMAC key not set. Anyone can connect to this server!",
            "URI = PYRO:Pyro.NameServer@localhost:PORT",
        ]
    );
}

#[test]
fn ipv6_has_no_broadcast() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        return hearth_test_support::skipped("this machine has no IPv6");
    }
    let server = start_node(&["-n", "::1", "-p", "0"]);
    assert_eq!(
        lines(&server),
        [
            "Not starting broadcast server for IPv6.",
            "NS running on [::1]:PORT (::1)",
            "URI = PYRO:Pyro.NameServer@[::1]:PORT",
        ]
    );
}

#[test]
fn the_command_line_wins_over_the_environment_and_that_over_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("hearth.toml");
    std::fs::write(
        &file,
        "host = '127.0.0.3'\nport = 0\nnathost = 'from-file'\nnatport = 1\n",
    )
    .unwrap();
    let mut command = hearthd(&["-n", "127.0.0.1"]);
    command
        .env("HEARTH_CONFIG", &file)
        .env("PYRO_HOST", "127.0.0.2")
        .env("PYRO_NATPORT", "2");
    let server = Server::run(command);
    assert_eq!(
        lines(&server),
        [
            "Not starting broadcast server for localhost.",
            "NS running on 127.0.0.1:PORT (127.0.0.1)",
            WARNING,
            "internal URI = PYRO:Pyro.NameServer@127.0.0.1:PORT",
            "external URI = PYRO:Pyro.NameServer@from-file:2",
        ]
    );
}

#[test]
fn settings_without_effect_are_said_once() {
    let mut command = hearthd(&["-p", "0"]);
    command
        .env("PYRO_THREADPOOL_SIZE", "400")
        .env("PYRO_UNHEARD_OF", "1");
    let (_, _, log) = Server::run(command).stop();
    for part in ["PYRO_THREADPOOL_SIZE", "PYRO_UNHEARD_OF"] {
        assert_eq!(log.matches(part).count(), 1, "{part}: {log}");
    }
}

#[test]
fn the_log_can_be_json_in_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("log.json");
    let mut command = hearthd(&["-p", "0", "--log-format", "json", "--log-level", "info"]);
    command.env("PYRO_LOGFILE", &file);
    let (status, _, stderr) = Server::run(command).stop();
    assert!(status.success());
    assert_eq!(stderr, "");
    let text = std::fs::read_to_string(&file).unwrap();
    assert!(text.lines().count() > 0);
    for line in text.lines() {
        assert!(line.starts_with('{') && line.ends_with('}'), "{line}");
    }
    for line in [
        "name server runs",
        "programs on other machines cannot find this name server",
    ] {
        assert!(text.contains(line), "{text}");
    }
}

#[test]
fn interrupt_and_terminate_end_it_well() {
    for signal in [Signal::INT, Signal::TERM] {
        let server = start_node(&["-p", "0"]);
        // A connected, silent client does not delay the stop.
        let client = Client::connect(server.port()).unwrap();
        server.signal(signal);
        let (status, printed, _) = server.wait();
        assert_eq!(status.code(), Some(0));
        assert_eq!(printed.last().unwrap(), "NS shut down.");
        drop(client);
    }
}

#[test]
fn a_second_signal_does_not_wait_for_clients() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("ns.sock").display().to_string();
    let mut server = start_node(&["-u", &socket]);
    // A stopping server waits for a client that does not read its replies if they exceed the buffer of the
    // socket.
    let mut client = Client::connect_unix(&socket).unwrap();
    for number in 0..16 {
        let entry = Entry {
            uri: format!("PYRO:{}@h:1", "o".repeat(100_000)),
            tags: BTreeSet::new(),
        };
        client.register(&format!("long.{number}"), &entry).unwrap();
    }
    client.send("list").unwrap();
    client.wait_for_bytes().unwrap();
    let began = Instant::now();
    // The test repeats the signal: two signals that arrive together count as one.
    while !server.has_ended() {
        assert!(began.elapsed() < PATIENCE, "signals are ignored");
        server.signal(Signal::TERM);
        std::thread::sleep(Duration::from_millis(5));
    }
    let (status, printed, log) = server.wait();
    assert_eq!(status.code(), Some(1), "{log}");
    assert_ne!(printed.last().unwrap(), "NS shut down.");
    assert!(!log.contains("did not finish in time"), "{log}");
    assert!(!std::fs::exists(&socket).unwrap());
}

/// RocksDB's global objects must outlive a thread that still waits for the disk. The destructor here stands for theirs.
#[test]
fn it_exits_without_running_the_destructors_of_libraries() {
    let dir = tempfile::tempdir().unwrap();
    let (source, library) = (dir.path().join("last.c"), dir.path().join("last.so"));
    let code =
        "#include <unistd.h>\n__attribute__((destructor)) static void last(void) { _exit(99); }\n";
    std::fs::write(&source, code).unwrap();
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]);
    let compiled = compiler.args([&library, &source]).status().unwrap();
    assert!(compiled.success());
    let with_library = |mut command: Command| {
        command.env("LD_PRELOAD", &library);
        command
    };
    let ordinary = with_library(Command::new("true")).status().unwrap();
    assert_eq!(ordinary.code(), Some(99));

    let storage = format!("rocksdb:{}", dir.path().join("data").display());
    let node = || with_library(hearthd(&["-p", "0", "-s", &storage]));
    let server = Server::run(node());
    assert_eq!(node().output().unwrap().status.code(), Some(1));
    let (status, printed, log) = server.stop();
    assert_eq!(status.code(), Some(0), "{log}");
    assert_eq!(printed.last().unwrap(), "NS shut down.");
}

#[test]
fn a_unix_socket_left_by_a_crash_is_replaced_and_removed_at_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ns.sock");
    let socket = path.display().to_string();
    start_node(&["-u", &socket]).kill();
    assert!(path.exists(), "a killed server leaves its socket behind");

    let server = start_node(&["-u", &socket]);
    let mut client = Client::connect_unix(&socket).unwrap();
    assert_eq!(client.count().unwrap(), Value::Int(1));

    let output = hearthd(&["-u", &socket]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("is in use"), "{text}");
    assert!(text.contains("--unixsocket"), "{text}");
    assert_eq!(client.count().unwrap(), Value::Int(1));

    let (status, ..) = server.stop();
    assert!(status.success());
    assert!(!path.exists());
}

#[test]
fn the_mode_of_a_unix_socket_can_be_set() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ns.sock");
    let socket = path.display().to_string();
    let mode = |server: Server| {
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert!(server.stop().0.success());
        mode & 0o777
    };
    for expected in [0o600, 0o666] {
        let text = format!("{expected:o}");
        let server = start_node(&["-u", &socket, "--unixsocket-mode", &text]);
        assert_eq!(mode(server), expected);
    }
    let mut command = hearthd(&["-u", &socket]);
    command.env("HEARTH_UNIXSOCKET_MODE", "0660");
    assert_eq!(mode(Server::run(command)), 0o660);

    for text in ["888", "1777", "rw"] {
        let refused = hearthd(&["-u", &socket, "--unixsocket-mode", text]).output();
        let refused = refused.unwrap();
        assert_eq!(refused.status.code(), Some(2));
        let text = format!("--unixsocket-mode: invalid file mode '{text}'");
        assert!(String::from_utf8_lossy(&refused.stderr).contains(&text));
    }
}

#[test]
fn a_data_directory_in_use_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let storage = format!("rocksdb:{}", dir.path().join("data").display());
    let server = start_node(&["-p", "0", "-s", &storage]);
    let output = hearthd(&["-p", "0", "-s", &storage]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(output.stdout.is_empty());
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("in use"), "{text}");
    assert!(text.contains("--storage"), "{text}");
    assert!(server.stop().0.success());
}

#[test]
fn a_mistake_in_the_path_of_the_storage_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    for kind in ["rocksdb", "sql", "dbm"] {
        let path = dir.path().join(kind).display().to_string();
        let storage = format!("{kind}:{path}");
        for is_new in [true, false] {
            let (status, _, log) = start_node(&["-p", "0", "-s", &storage]).stop();
            assert!(status.success());
            let message = format!("created a new store in {path}\n");
            assert_eq!(log.contains(&message), is_new, "{log}");
            let is_warning = |line: &str| line.contains("WARN") && line.contains("new store");
            assert!(!log.lines().any(is_warning), "{log}");
        }
        let lost = dir.path().join("lost");
        let storage = format!("{kind}:{}", lost.join("names").display());
        let output = hearthd(&["-p", "0", "-s", &storage]).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(!text.contains("created"), "{text}");
        if kind == "rocksdb" {
            let reason = format!("there is no directory {}", lost.display());
            assert!(text.contains(&reason), "{text}");
        }
        assert!(!lost.exists());
    }
}

#[test]
fn registrations_on_disk_survive_a_kill_and_a_stop() {
    let dir = tempfile::tempdir().unwrap();
    let storage = format!("rocksdb:{}", dir.path().join("data").display());
    let args = ["-p", "0", "-s", storage.as_str()];
    let entry = Entry {
        uri: "PYRO:obj_1@somewhere:4000".to_owned(),
        tags: BTreeSet::from(["red".to_owned(), "größe".to_owned()]),
    };

    let server = start_node(&args);
    let mut client = Client::connect(server.port()).unwrap();
    client.register("sensor.1", &entry).unwrap();
    server.kill();

    for existing in [2, 3] {
        let server = start_node(&args);
        let line = format!("Persistent store contains {existing} existing registrations.");
        assert_eq!(server.printed[1], line, "{:?}", server.printed);
        let mut client = Client::connect(server.port()).unwrap();
        assert_eq!(client.lookup("sensor.1").unwrap(), entry.uri);
        assert_eq!(client.list().unwrap()["sensor.1"], entry);
        client.register("sensor.2", &entry).unwrap();
        drop(client);
        assert!(server.stop().0.success());
    }
}

#[test]
fn clients_who_came_before_the_end_are_served() {
    let server = start_node(&["-p", "0"]);
    // The system completes the connections; the server finds them together with the signal.
    server.pause();
    let mut clients: Vec<Client> = (0..200)
        .map(|_| Client::knock(server.port()).unwrap())
        .collect();
    // The calls go ahead: on a busy machine, 200 round trips take longer than a stopping server waits.
    for client in &mut clients {
        client.send("count").unwrap();
    }
    server.signal(Signal::TERM);
    server.signal(Signal::CONT);
    for client in &mut clients {
        client.wait_for_greeting().unwrap();
        client.receive().unwrap();
    }
    assert!(server.wait().0.success());
}

#[test]
fn calls_under_way_are_answered_before_the_end() {
    let server = start_node(&["-p", "0"]);
    let port = server.port();
    let entry = Entry {
        uri: "PYRO:obj@h:1".to_owned(),
        tags: BTreeSet::new(),
    };
    let (began, has_begun) = std::sync::mpsc::channel();
    let load = std::thread::spawn(move || {
        let mut client = Client::connect(port).unwrap();
        let mut answered = 0_u64;
        // The server may close the connection between two calls, which the client sees as a closed connection.
        // It must never see an exception or a partial reply.
        loop {
            match client.register("busy", &entry) {
                Ok(()) => answered += 1,
                Err(error) => return (answered, error.kind()),
            }
            let _ = began.send(());
        }
    });
    has_begun.recv_timeout(PATIENCE).unwrap();
    let (status, ..) = server.stop();
    assert!(status.success());
    let (answered, end) = load.join().unwrap();
    assert!(answered > 0);
    use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    assert!(
        matches!(end, UnexpectedEof | ConnectionReset | BrokenPipe),
        "{end:?}"
    );
}

#[test]
fn a_broadcast_finds_a_server_on_all_interfaces() {
    let server = start_node(&["-n", "0.0.0.0", "-p", "0", "--bcport", "0"]);
    let port: u16 = server.printed[0]
        .strip_prefix("Broadcast server running on 0.0.0.0:")
        .unwrap()
        .parse()
        .unwrap();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.send_to(b"GET_NSURI", ("127.0.0.1", port)).unwrap();
    let mut reply = [0; 101];
    let len = socket.recv(&mut reply).unwrap();
    let expected = format!("PYRO:Pyro.NameServer@127.0.0.1:{}", server.port());
    assert_eq!(&reply[..len], expected.as_bytes());
    Client::connect(server.port()).unwrap();
}

#[test]
fn the_variables_of_a_kubernetes_service_are_no_settings() {
    let mut command = hearthd(&["-n", "127.0.0.1"]);
    command.env("PYRO_NS_PORT", "0").envs([
        ("HEARTH_PORT", "tcp://10.96.0.7:9090"),
        ("HEARTH_PORT_9090_TCP", "tcp://10.96.0.7:9090"),
        ("HEARTH_PORT_9090_TCP_PORT", "9090"),
        ("HEARTH_SERVICE_HOST", "10.96.0.7"),
        ("HEARTH_SERVICE_PORT", "9090"),
        ("HEARTH_SERVICE_PORT_PYRO", "9090"),
        ("HEARTH_PEERS_PORT", "udp://10.96.0.8:9091"),
        ("HEARTH_PEERS_SERVICE_HOST", "10.96.0.8"),
        ("HEARTH_STORGE", "memory"),
    ]);
    let (status, _, log) = Server::run(command).stop();
    assert!(status.success(), "{log}");
    let notes: Vec<&str> = log
        .lines()
        .filter(|line| line.contains("HEARTH_"))
        .collect();
    let [link, mistake] = notes[..] else {
        panic!("{log}");
    };
    assert!(
        link.contains("HEARTH_PORT=tcp://10.96.0.7:9090 is ignored"),
        "{log}"
    );
    assert!(mistake.contains("HEARTH_STORGE"), "{log}");
}

#[test]
fn a_limit_that_is_too_low_is_named() {
    for limit in ["-v 256000", "-d 100000", "-u 8"] {
        let mut command = Command::new("bash");
        command.args(["-c", &format!("ulimit {limit}; exec \"$@\""), "bash"]);
        command.args([env!("CARGO_BIN_EXE_hearthd"), "-n", "127.0.0.1", "-p", "0"]);
        // The limit on processes does not hold for root. It counts all of a user, so no other test has this one.
        let is_root = rustix::process::geteuid().is_root();
        if limit.starts_with("-u") && is_root {
            command.uid(65_533).current_dir("/");
        }
        let (status, _, log) = Server::spawn(command).wait();
        if status.code() == Some(126) {
            return hearth_test_support::skipped(format_args!("as another user: {log}"));
        }
        assert_eq!(status.code(), Some(1), "{limit}: {log}");
        // An ordinary user's other processes leave no room even for the allocator's thread.
        let lines = log
            .lines()
            .filter(|line| is_root || !line.starts_with("<jemalloc>"));
        assert_eq!(lines.count(), 1, "{limit}: {log}");
        assert!(log.contains(&format!("(ulimit {}", &limit[..2])), "{log}");
    }
    let server = Server::run(hearthd_by("ulimit -v 500000; exec \"$@\"", &["-p", "0"]));
    assert!(server.stop().0.success());
}

#[test]
#[ignore = "slow"]
fn the_last_node_to_stop_answers_its_writers_and_waits_for_no_majority() {
    for is_leader in [true, false] {
        let mut cluster = Cluster::found_with(3, |_| vec!["--call-timeout", "60"]);
        let leader = cluster.leader(1);
        let last = if is_leader { leader } else { leader % 3 + 1 };
        let mut client = cluster.client(last);
        for id in cluster.ids().into_iter().filter(|id| *id != last) {
            cluster.take(id).kill();
        }
        client
            .send_call("register", vec!["a".into(), "PYRO:a@h:1".into()])
            .unwrap();
        // The node has read the call once it has answered a later one.
        cluster.ask(last, "status", vec![]).unwrap();
        let (status, _, log) = cluster.take(last).stop();
        assert!(status.success(), "{log}");
        assert!(!log.contains("in time"), "{log}");
        let error = client.receive().unwrap_err().to_string();
        assert!(error.contains("this node is stopping"), "{error}");
    }
}

#[test]
fn a_learner_without_a_disk_claims_no_persistent_store() {
    let mut cluster = crate::support::cluster::Cluster::found(1);
    let entry = crate::support::load::entry("a");
    cluster.client(1).register("a", &entry).unwrap();
    cluster.join(2, &[]);
    assert_eq!(cluster.client(2).lookup("a").unwrap(), entry.uri);
    let printed = cluster.node(2).printed.join("\n");
    assert!(!printed.contains("Persistent store"), "{printed}");
}

#[test]
fn a_host_with_a_port_is_refused_with_the_option_for_the_port() {
    let (status, _, log) = Server::spawn(hearthd(&["-n", "127.0.0.1:0", "-p", "0"])).wait();
    assert!(
        !status.success() && log.contains("the port with -p"),
        "{log}"
    );
}
