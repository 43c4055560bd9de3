//! Tests of `nsctl top` against real nodes, in a terminal and for scripts.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use crate::support::node::Node;
use crate::support::{Finished, Python, RealServer, clean, nsctl, run};
use hearth_test_support::{Process, reserved_port};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};
use serde_json::{Value as Json, json};

/// The longest time that a step may take, even on a loaded machine.
const PATIENCE: Duration = hearth_test_support::PATIENCE;

const SIZE: (usize, usize) = (80, 24);

/// A terminal that interprets what `nsctl top` writes: cursor positions, and texts.
struct Terminal {
    child: Process,
    master: File,
    slave: File,
    output: Receiver<Vec<u8>>,
    /// Everything that was written.
    written: String,
    /// Bytes of an incomplete character.
    rest: Vec<u8>,
}

impl Terminal {
    /// Runs `nsctl` with these arguments in a terminal of [`SIZE`].
    fn run(arguments: &[&str]) -> Self {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let master = openpt(flags).expect("a pseudo terminal");
        grantpt(&master).expect("it is ours");
        unlockpt(&master).expect("it is ours");
        let path = ptsname(&master, Vec::new()).expect("it has a name");
        let slave = File::options()
            .read(true)
            .write(true)
            .open(path.to_str().expect("a plain path"))
            .expect("the other end");
        let size = Winsize {
            ws_row: SIZE.1 as u16,
            ws_col: SIZE.0 as u16,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        tcsetwinsize(&slave, size).expect("a terminal");
        let end = || Stdio::from(slave.try_clone().expect("another descriptor"));
        // The terminal becomes that of a session of its own, as it does for a login.
        let child = clean(Command::new("setsid"))
            .arg("--ctty")
            .arg(nsctl())
            .args(arguments)
            .env("TERM", "xterm-256color")
            .env_remove("NO_COLOR")
            .stdin(end())
            .stdout(end())
            .stderr(end())
            .spawn()
            .expect("nsctl starts");
        let master = File::from(master);
        let mut reader = master.try_clone().expect("another descriptor");
        let (sender, output) = channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(len @ 1..) = reader.read(&mut buffer) {
                if sender.send(buffer[..len].to_vec()).is_err() {
                    return;
                }
            }
        });
        Self {
            child: Process(child),
            master,
            slave,
            output,
            written: String::new(),
            rest: Vec::new(),
        }
    }

    fn press(&mut self, keys: &str) {
        self.master.write_all(keys.as_bytes()).expect("it is open");
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).expect("it runs");
    }

    fn is_raw(&self) -> bool {
        let modes = tcgetattr(&self.slave).expect("a terminal").local_modes;
        !modes.intersects(LocalModes::ICANON | LocalModes::ECHO)
    }

    /// Takes over what has been written, and waits a moment for it if there is nothing.
    fn read(&mut self) {
        let first = self.output.recv_timeout(Duration::from_millis(50));
        for bytes in first.into_iter().chain(self.output.try_iter()) {
            self.rest.extend(bytes);
        }
        let valid_len = match std::str::from_utf8(&self.rest) {
            Ok(text) => text.len(),
            Err(error) => error.valid_up_to(),
        };
        let text: Vec<u8> = self.rest.drain(..valid_len).collect();
        self.written.push_str(&String::from_utf8_lossy(&text));
    }

    /// Waits until the screen shows all of these texts.
    #[track_caller]
    fn wait_for(&mut self, texts: &[&str]) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            self.read();
            let screen = screen(&self.written);
            if texts.iter().all(|text| screen.contains(text)) {
                return;
            }
            assert!(Instant::now() < deadline, "no {texts:?} in\n{screen}");
        }
    }

    /// Waits until `nsctl` has ended, and checks that the terminal is as it was.
    #[track_caller]
    fn wait(&mut self) -> ExitStatus {
        let deadline = Instant::now() + PATIENCE;
        let status = loop {
            self.read();
            if let Some(status) = self.child.try_wait().expect("our child") {
                break status;
            }
            assert!(Instant::now() < deadline, "nsctl does not end");
        };
        assert!(!self.is_raw());
        // The last bytes may still be on their way.
        for (end, start) in [("\x1b[?1049l", "\x1b[?1049h"), ("\x1b[?25h", "\x1b[?25l")] {
            while self.written.rfind(end) <= self.written.rfind(start) {
                assert!(Instant::now() < deadline, "no {end:?} at the end");
                self.read();
            }
        }
        status
    }
}

/// Returns the screen after `written`, line by line.
fn screen(written: &str) -> String {
    let blank = || vec![vec![' '; SIZE.0]; SIZE.1];
    let mut cells = blank();
    let (mut row, mut column) = (0, 0);
    let mut characters = written.chars();
    while let Some(character) = characters.next() {
        if character != '\x1b' {
            if let Some(cell) = cells.get_mut(row).and_then(|line| line.get_mut(column)) {
                *cell = character;
            }
            column += 1;
            continue;
        }
        match characters.next() {
            Some('[') => {
                let mut numbers = String::new();
                let end = characters.by_ref().find(|character| {
                    numbers.push(*character);
                    character.is_ascii_alphabetic()
                });
                match end {
                    Some('H') => {
                        let mut places = numbers.trim_end_matches('H').split(';');
                        let mut next = || places.next()?.parse::<usize>().ok()?.checked_sub(1);
                        (row, column) = (next().unwrap_or(0), next().unwrap_or(0));
                    }
                    Some('J') => cells = blank(),
                    _ => {}
                }
            }
            Some(']') => {
                characters.by_ref().find(|character| *character == '\x07');
            }
            _ => {}
        }
    }
    let lines: Vec<String> = cells.iter().map(|line| line.iter().collect()).collect();
    lines.join("\n")
}

#[test]
fn the_view_survives_the_loss_of_its_node() {
    let port = reserved_port();
    let node = Node::start_on(port, &[]);
    node.nsctl(&["register", "lab.lamp", "PYRO:o@h:1", "--meta", "light"])
        .done();
    node.nsctl(&["register", "\x1b]0;owned\x07\u{202e}", "PYRO:o@h:2"])
        .done();
    let port_text = port.to_string();
    let arguments = [
        "-n",
        "127.0.0.1",
        "-p",
        &port_text,
        "top",
        "--interval",
        "0.2",
    ];
    let mut terminal = Terminal::run(&arguments);
    terminal.wait_for(&[
        "healthy",
        "as seen by node 1",
        "leader",
        "2 names",
        "lab.lamp",
        "owned",
    ]);
    assert!(terminal.is_raw());
    terminal.press("/#light");
    terminal.wait_for(&["/ #light", "1 of 2"]);
    terminal.press("\r");
    terminal.press("c");
    terminal.wait_for(&["URI copied"]);
    assert!(terminal.written.contains("\x1b]52;c;UFlSTzpvQGg6MQ==\x07"));

    drop(node);
    terminal.wait_for(&["NO ANSWER", "lab.lamp"]);
    let node = Node::start_on(port, &[]);
    terminal.wait_for(&["healthy", "0 names"]);
    // The shell continues a process that was stopped.
    terminal.signal(Signal::CONT);
    let deadline = Instant::now() + PATIENCE;
    while terminal.written.matches("\x1b[?1049h").count() < 2 {
        assert!(Instant::now() < deadline, "the screen is not taken again");
        terminal.read();
    }
    terminal.wait_for(&["healthy", "0 names"]);
    terminal.press("q");
    assert_eq!(terminal.wait().code(), Some(0));
    assert!(
        !terminal.written.contains("\x1b]0;"),
        "a name reached the terminal"
    );
    assert!(!terminal.written.contains('\u{202e}'));
    drop(node);
}

#[test]
fn the_view_goes_on_with_the_next_endpoint() {
    let (first, second) = (Node::start(&[]), Node::start(&[]));
    let [from, to] = [&first, &second].map(|node| format!("127.0.0.1:{}", node.port));
    let endpoints = format!("{from},{to}");
    let mut terminal = Terminal::run(&["--endpoints", &endpoints, "top", "--interval", "0.2"]);
    terminal.wait_for(&["healthy", &format!("node 1 ({from})")]);
    drop(first);
    terminal.wait_for(&["healthy", &format!("node 1 ({to})")]);
    terminal.press("q");
    assert_eq!(terminal.wait().code(), Some(0));
}

#[test]
fn signals_leave_the_terminal_as_it_was() {
    let node = Node::start(&[]);
    for signal in [Signal::TERM, Signal::INT, Signal::HUP] {
        let mut terminal = Terminal::run(&["-n", "127.0.0.1", "-p", &node.port, "top"]);
        terminal.wait_for(&["healthy"]);
        terminal.signal(signal);
        assert_eq!(terminal.wait().code(), Some(0), "{signal:?}");
    }
}

#[test]
fn the_view_ends_with_its_terminal() {
    let node = Node::start(&[]);
    let mut terminal = Terminal::run(&["-n", "127.0.0.1", "-p", &node.port, "top"]);
    terminal.wait_for(&["healthy"]);
    // The thread that reads closes its descriptor when nobody receives what it has read.
    terminal.output = channel().1;
    terminal.master = File::open("/dev/null").expect("a file");
    let deadline = Instant::now() + PATIENCE;
    let status = loop {
        if let Some(status) = terminal.child.try_wait().expect("our child") {
            break status;
        }
        assert!(Instant::now() < deadline, "nsctl outlives its terminal");
        std::thread::sleep(Duration::from_millis(50));
    };
    assert_eq!(status.code(), Some(0), "{status:?}");
}

#[test]
fn scripts_get_text_or_json() {
    let node = Node::start(&[]);
    node.nsctl(&["register", "lab.lamp", "PYRO:o@h:1"]).done();
    node.nsctl(&["register", "dome", "PYRO:o@h:2"]).done();
    let text = node.nsctl(&["top", "--once", "lamp"]).done();
    for part in [
        "healthy",
        "as seen by node 1",
        " ready\n",
        "1 of 2",
        "lab.lamp",
    ] {
        assert!(text.contains(part), "no {part} in {text}");
    }
    // The search selects names, not changes.
    let (names, changes) = text.split_once("CHANGE").expect("a list of changes");
    assert!(!names.contains("dome"), "{text}");
    assert!(changes.contains("register dome"), "{text}");
    assert!(!text.contains('\x1b') && !text.contains("q quit"), "{text}");
    let document = node.nsctl(&["-o", "json", "top", "--once", "lamp"]).done();
    let document: Json = serde_json::from_str(&document).expect("one document");
    assert_eq!(document["answered"], json!(true));
    assert_eq!(document["status"]["leader"], json!(1));
    assert_eq!(document["names"]["total"], json!(1));
    assert_eq!(document["names"]["names"][0]["uri"], json!("PYRO:o@h:1"));

    let refused = node.nsctl(&["top"]);
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.stderr.contains("not a terminal") && refused.stderr.contains("--once"));
    let wrong = node.nsctl(&["top", "--once", "/(/"]);
    assert_eq!(wrong.code, Some(1), "{wrong:?}");
    assert!(wrong.stdout.contains("! invalid regex"), "{wrong:?}");
}

/// Registers some names with `nsctl`, and checks what the searches of `top` find.
fn check_searches(nsctl: impl Fn(&[&str]) -> Finished) {
    let uri = "PYRO:obj_5d1c0e0b8f6a4f0f9b1e7c3a2d4e6f80@daq-win10:4000";
    nsctl(&["register", "optics.Laser", uri, "--meta", "gpib"]).done();
    let text = nsctl(&["top", "--once"]).done();
    for part in ["1 name (+ Pyro.NameServer)", "optics.Laser  daq-win10:4000"] {
        assert!(text.contains(part), "no {part} in {text}");
    }
    for name in ["a.optics.lens", "Größe"] {
        nsctl(&["register", name, "PYRO:o@h:1", "--meta", "other"]).done();
    }
    for (search, expected) in [
        ("LASER", &["optics.Laser"][..]),
        ("Daq-Win10", &["optics.Laser"]),
        ("GPIB", &["optics.Laser"]),
        ("optics.*", &["optics.Laser"]),
        ("GRÖSSE", &["Größe"]),
        ("optics", &["optics.Laser", "a.optics.lens"]),
        ("#other /.*s$/ H:1", &["a.optics.lens"]),
    ] {
        let document = nsctl(&["-o", "json", "top", "--once", search]).done();
        let document: Json = serde_json::from_str(&document).expect("one document");
        let found = &document["names"];
        let names = found["names"].as_array().expect("a list").iter();
        let names: Vec<&str> = names.filter_map(|it| it["name"].as_str()).collect();
        assert_eq!(names, expected, "{search}");
        let counts = json!([found["total"], found["total_is_exact"], found["registered"]]);
        assert_eq!(counts, json!([expected.len(), true, 3]), "{search}");
    }
}

#[test]
fn a_search_covers_names_hosts_and_tags_in_any_case() {
    let node = Node::start(&[]);
    check_searches(|arguments| node.nsctl(arguments));
}

#[test]
#[ignore = "slow"]
fn the_names_of_a_pyro_name_server_are_searched_too() {
    let python = Python::find();
    for program in ["pyro4-ns", "pyro5-ns"] {
        let server = RealServer::start(&python, program);
        let place = ["-n", "127.0.0.1", "-p", &server.port()];
        check_searches(|arguments| run(&nsctl(), &[&place, arguments].concat(), &[], ""));
    }
}

#[test]
#[ignore = "slow"]
fn a_search_is_followed_to_the_last_of_many_names() {
    let node = Node::start(&[]);
    let line = |number| format!("{{\"name\":\"n{number:05}\",\"uri\":\"PYRO:o@h{number}:1\"}}\n");
    let lines: String = (0..31_000).map(line).collect();
    let place = ["-n", "127.0.0.1", "-p", &node.port];
    run(
        &nsctl(),
        &[&place[..], &["import", "-"]].concat(),
        &[],
        &lines,
    )
    .done();
    let top = ["top", "--interval", "0.2", "H30999"];
    let mut terminal = Terminal::run(&[&place[..], &top].concat());
    terminal.wait_for(&["  1 of 31,000", "n30999"]);
    node.nsctl(&["register", "z", "PYRO:o@h30999:2"]).done();
    terminal.wait_for(&["  2 of 31,001", "h30999:2"]);
}

#[test]
fn a_shown_command_has_the_credentials_that_were_typed() {
    let node = Node::start(&[]);
    node.nsctl(&["register", "it's", "PYRO:o@h:1"]).done();
    let key = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&key, "0123456789abcdef0123456789abcdef").expect("written");
    let key = key.path().to_str().expect("a plain path");
    let arguments = ["-p", &node.port, "--cluster-key-file", key, "top"];
    let mut terminal = Terminal::run(&arguments);
    terminal.wait_for(&["1 of 1"]);
    terminal.press("\r");
    let options = format!("nsctl -p {} --cluster-key-file", node.port);
    terminal.wait_for(&[&options, key, "\"it's\"", "Proxy(\"PYRONAME:it's@"]);
}

#[test]
fn documents_go_on_after_the_node_is_lost() {
    let node = Node::start(&[]);
    let arguments = ["-n", "127.0.0.1", "-p", &node.port, "-o", "json"];
    let mut child = clean(Command::new(nsctl()))
        .args(arguments)
        .args(["top", "--interval", "0.2"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("nsctl starts");
    let output = child.stdout.take().expect("it is piped");
    let mut documents = serde_json::Deserializer::from_reader(output).into_iter::<Json>();
    let mut next = || documents.next().expect("it goes on").expect("a document");
    assert_eq!(next()["answered"], json!(true));
    drop(node);
    let deadline = Instant::now() + PATIENCE;
    while next()["answered"] != json!(false) {
        assert!(Instant::now() < deadline, "the loss is not reported");
    }
    let _ = child.kill();
    let _ = child.wait();
}
