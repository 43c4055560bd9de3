//! The table of every right, every kind of caller and every operation, by Pyro4, Pyro5 and HTTP.
//!
//! [`OPERATIONS`] has the expected decision for each right. Each caller of [`CALLERS`] gets each right in turn and tries
//! each operation by each protocol that has both. All protocols are held to the same cell, so they agree. After each
//! change, an operator checks that exactly the expected names have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use hearth_test_support::reserved_addr;
use hearth_tls::{Identity, Roots, client_config};
use hearth_wire::{Family, Value};
use serde_json::Value as Json;

use super::visitor::{Secret, Visitor, cluster_id};
use super::{CLUSTER_KEY, Node, Plan, URI};
use crate::support::authority::Authority;
use crate::support::client::{Client, Entry};
use Operation::*;

/// The rights, in the order of the columns of [`OPERATIONS`].
const RIGHTS: [&str; 8] = [
    "may_not = ['read', 'write', 'admin']",
    "may = 'read'",
    "may = 'write'",
    "may = ['read', 'write:lab.']",
    "may = ['read', 'write:own']",
    "may = ['read', 'write']\nmay_not = 'write:dome.'",
    "may = ['read', 'write:own']\nmay_not = 'write:dome.'",
    "may = 'admin'",
];

/// The registered names. The last one is the caller's own if it has the right `write:own`.
const NAMES: [&str; 3] = ["lab.old", "dome.old", "mine"];

/// Their URI.
const OLD_URI: &str = "PYRO:old@localhost:4000";

/// Each operation, the name that it changes, and its result by right: `+` allowed, `-` denied, `0` allowed and without
/// a change.
#[rustfmt::skip]
const OPERATIONS: [(Operation, &str, &str); 32] = [
    //                                            none
    //                                            | read
    //                                            | | write
    //                                            | | | write:lab.
    //                                            | | | | write:own
    //                                            | | | | | write, but not dome.
    //                                            | | | | | | write:own, but not dome.
    //                                            | | | | | | | admin
    (Lookup,                     "",             "- + - + + + + -"),
    (List,                       "",             "- + - + + + + -"),
    (ListByTag,                  "",             "- + - + + + + -"),
    (Count,                      "",             "- + - + + + + -"),
    (Find,                       "",             "- + - + + + + -"),
    (Events,                     "",             "- + - + + + + -"),
    (Status,                     "",             "- + - + + + + -"),
    (Metrics,                    "",             "- + - + + + + -"),
    (Register,                   "lab.new",      "- - + + + + + -"),
    (Register,                   "dome.new",     "- - + - + - - -"),
    (Register,                   "lab.old",      "- - + + - + - -"),
    (Register,                   "dome.old",     "- - + - - - - -"),
    (Register,                   "mine",         "- - + - + + + -"),
    (RegisterIfFree,             "new",          "- - + - + + + -"),
    (SetMetadata,                "lab.old",      "- - + + - + - -"),
    (SetMetadata,                "dome.old",     "- - + - - - - -"),
    (SetMetadata,                "mine",         "- - + - + + + -"),
    (Remove,                     "lab.old",      "- - + + - + - -"),
    (Remove,                     "dome.old",     "- - + - - - - -"),
    (Remove,                     "mine",         "- - + - + + + -"),
    (RemovePrefix("lab."),       "lab.old",      "- - + + 0 + 0 -"),
    (RemovePrefix("do"),         "dome.old",     "- - + - 0 - - -"),
    (RemovePrefix("mi"),         "mine",         "- - + - + + + -"),
    (RemoveRegex(r".*b\.old$"),  "lab.old",      "- - + + 0 + 0 -"),
    (RemoveRegex(r"dome\.o.*d"), "dome.old",     "- - + - 0 - - -"),
    (RemoveRegex(".*ine$"),      "mine",         "- - + - + + + -"),
    (RemoveRegex(".*nothing$"),  "",             "- - 0 0 0 0 0 -"),
    (Administer("snapshot_end"), "",             "- - - - - - - +"),
    (Administer("add"),          "",             "- - - - - - - +"),
    (Administer("promote"),      "",             "- - - - - - - +"),
    (Administer("remove"),       "",             "- - - - - - - +"),
    (Administer("transfer_leader"), "",          "- - - - - - - +"),
];

/// The callers: the server's socket, whether it has an HMAC key, the caller's proof, the rule's `who` with further
/// keys, and whether the caller gets the rule's rights. Callers by TCP come from 127.0.0.2.
#[rustfmt::skip]
const CALLERS: [(Door, Key, Proof, &str, bool); 32] = [
    (Door::Unix, Key::Unset, Proof::None,             "'unix'",                            true),
    (Door::Unix, Key::Unset, Proof::None,             "'loopback'",                        false),
    (Door::Tcp,  Key::Unset, Proof::None,             "'anyone'",                          true),
    (Door::Tcp,  Key::Unset, Proof::None,             "'loopback'",                        true),
    (Door::Tcp,  Key::Unset, Proof::None,             "'127.0.0.0/30'",                    true),
    (Door::Tcp,  Key::Unset, Proof::None,             "['127.0.0.4/30', 'unix']",          false),
    (Door::Tcp,  Key::Unset, Proof::None,             "['key', 'cluster-key', 'cert:lab']", false),
    (Door::Tcp,  Key::Unset, Proof::Token,            "'key'",                             true),
    (Door::Tcp,  Key::Unset, Proof::WrongSecret,      "'anyone'",                          false),
    (Door::Tcp,  Key::Unset, Proof::ClusterKey,       "'cluster-key'",                     true),
    (Door::Tls,  Key::Unset, Proof::Certificate,      "'cert:lab'",                        true),
    (Door::Tls,  Key::Unset, Proof::Certificate,      "['cert:dome', 'key']",              false),
    (Door::Unix, Key::Set,   Proof::Secret,           "'unix'",                            true),
    (Door::Unix, Key::Set,   Proof::None,             "'unix'",                            false),
    (Door::Unix, Key::Set,   Proof::None,             "'unix'\nwithout_key = true",        true),
    (Door::Tcp,  Key::Set,   Proof::Secret,           "'key'",                             true),
    (Door::Tcp,  Key::Set,   Proof::Secret,           "'127.0.0.2'",                       true),
    (Door::Tcp,  Key::Set,   Proof::Secret,           "'127.0.0.3'",                       false),
    (Door::Tcp,  Key::Set,   Proof::None,             "'anyone'",                          false),
    (Door::Tcp,  Key::Set,   Proof::None,             "['loopback', '127.0.0.0/8']",       false),
    (Door::Tcp,  Key::Set,   Proof::None,             "'anyone'\nwithout_key = false",     false),
    (Door::Tcp,  Key::Set,   Proof::None,             "'127.0.0.2'\nwithout_key = true",   true),
    (Door::Tcp,  Key::Set,   Proof::None,             "'127.0.0.3'\nwithout_key = true",   false),
    (Door::Tcp,  Key::Set,   Proof::None,             "['key', 'cluster-key']\nwithout_key = true", false),
    (Door::Tcp,  Key::Set,   Proof::Secret,           "'anyone'\nwithout_key = true",      true),
    (Door::Tcp,  Key::Set,   Proof::WrongSecret,      "'anyone'\nwithout_key = true",      false),
    (Door::Tcp,  Key::Set,   Proof::ClusterKey,       "'cluster-key'",                     false),
    (Door::Tcp,  Key::Set,   Proof::ClusterKey,       "'cluster-key'\nwithout_key = true", true),
    (Door::Tcp,  Key::Set,   Proof::BothKeys,         "'cluster-key'",                     true),
    (Door::Tls,  Key::Set,   Proof::Certificate,      "'cert:lab'",                        true),
    (Door::Tls,  Key::Set,   Proof::Certificate,      "['cert:dome', 'key']",              false),
    (Door::Tls,  Key::Set,   Proof::WrongCertificate, "'anyone'",                          false),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Door {
    Unix,
    Tcp,
    Tls,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Key {
    Unset,
    Set,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Proof {
    None,
    /// The HMAC key or the token.
    Secret,
    Token,
    WrongSecret,
    ClusterKey,
    /// The HMAC key and the cluster key.
    BothKeys,
    Certificate,
    /// A good certificate together with a wrong secret.
    WrongCertificate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Pyro(Family),
    Http,
}

impl Proof {
    /// Returns the protocols by which a caller can bring this proof to `door`.
    fn protocols(self, door: Door) -> Vec<Protocol> {
        let (pyro4, pyro5) = (Protocol::Pyro(Family::Pyro4), Protocol::Pyro(Family::Pyro5));
        let mut all = match self {
            Self::None | Self::Certificate => vec![pyro4, pyro5, Protocol::Http],
            Self::Secret | Self::WrongSecret | Self::WrongCertificate => {
                vec![pyro4, Protocol::Http]
            }
            Self::Token => vec![Protocol::Http],
            Self::ClusterKey => vec![pyro4, pyro5],
            Self::BothKeys => vec![pyro4],
        };
        all.retain(|protocol| door != Door::Unix || *protocol != Protocol::Http);
        all
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Lookup,
    List,
    ListByTag,
    Count,
    Find,
    Events,
    Status,
    Metrics,
    Register,
    RegisterIfFree,
    SetMetadata,
    Remove,
    RemovePrefix(&'static str),
    RemoveRegex(&'static str),
    /// A method of `Hearth.Cluster`. Its argument is wrong, so that it changes nothing.
    Administer(&'static str),
}

impl Operation {
    /// Returns true if the call is allowed; `None` if Pyro has no such call.
    fn by_pyro(self, client: &mut Client, family: Family, name: &str) -> Option<bool> {
        let (ns, none) = ("Pyro.NameServer", || Value::None);
        let tags = || Value::List(vec!["new".into()]);
        let (object, method, args) = match self {
            Lookup => (ns, "lookup", vec![NAMES[0].into()]),
            List => (ns, "list", vec![]),
            ListByTag if family == Family::Pyro4 => (ns, "list", vec![none(), none(), tags()]),
            ListByTag => (ns, "yplookup", vec![tags()]),
            Count => (ns, "count", vec![]),
            Find => ("Hearth.Registry", "find", vec![]),
            Events => ("Hearth.Registry", "events", vec![]),
            Status => ("Hearth.Cluster", "status", vec![]),
            Metrics => return None,
            Register => (ns, "register", vec![name.into(), URI.into()]),
            RegisterIfFree => {
                let args = vec![name.into(), URI.into(), Value::Bool(true)];
                (ns, "register", args)
            }
            SetMetadata => (ns, "set_metadata", vec![name.into(), tags()]),
            Remove => (ns, "remove", vec![name.into()]),
            RemovePrefix(prefix) => (ns, "remove", vec![none(), prefix.into()]),
            RemoveRegex(regex) => (ns, "remove", vec![none(), none(), regex.into()]),
            Administer("snapshot_end") => ("Hearth.Cluster", "snapshot_end", vec!["none".into()]),
            Administer("add") => ("Hearth.Cluster", "add", vec![Value::Int(1)]),
            Administer(method) => ("Hearth.Cluster", method, vec![Value::Int(7)]),
        };
        let Err(error) = client.call_object(object, method, args, vec![]) else {
            return Some(true);
        };
        let text = error.to_string();
        let is_denied = text.contains("\"denied: ");
        let is_wrong = matches!(self, Administer(_)) && text.starts_with("raised: ");
        assert!(is_denied || is_wrong, "{self:?} {name}: {text}");
        Some(!is_denied)
    }

    /// Returns true if the request is allowed; `None` if HTTP has no such request.
    fn by_http(self, visitor: &Visitor, node: &Node, name: &str) -> Option<bool> {
        let (method, target) = match self {
            Lookup => ("GET", format!("/api/v1/names/{}", NAMES[0])),
            List => ("GET", "/api/v1/names".to_owned()),
            ListByTag => ("GET", "/api/v1/names?metadata_all=new".to_owned()),
            Find => ("GET", "/api/v1/names?limit=1".to_owned()),
            Events => ("HEAD", "/api/v1/events".to_owned()),
            Status => ("GET", "/api/v1/cluster".to_owned()),
            Metrics => ("GET", "/metrics".to_owned()),
            Register => ("PUT", format!("/api/v1/names/{name}")),
            RegisterIfFree => ("PUT", format!("/api/v1/names/{name}?if_absent=true")),
            Remove => ("DELETE", format!("/api/v1/names/{name}")),
            Count | SetMetadata | RemovePrefix(_) | RemoveRegex(_) | Administer(_) => return None,
        };
        match visitor.http(node, method, &target) {
            (200..300, _) => Some(true),
            (401 | 403, _) => Some(false),
            other => panic!("{method} {target}: {other:?}"),
        }
    }
}

/// The rule of the operator, who prepares and checks the names.
///
/// The two rules before it give the token an effect, on names that no operation has.
const OPERATOR_RULE: &str = "[[rule]]\nwho = 'key'\nvia = 'http'\nmay = 'write:token.'\n\
                             [[rule]]\nwho = '192.0.2.1'\nvia = 'http'\nmay_not = 'write:token.'\n\
                             [[rule]]\nwho = '127.0.0.9'\nmay = ['read', 'write', 'admin']\n";

/// A server and its operator.
struct Stage {
    node: Node,
    /// A caller with the certificate that the server demands, if any.
    visitor: Visitor,
    operator: Visitor,
    /// The operator's connection. Beside a unix socket, where all callers are alike, the operator uses HTTP.
    connection: Option<Client>,
    cluster_id: Option<String>,
}

impl Stage {
    fn new(door: Door, key: Key) -> Self {
        let mut plan = Plan::new().rules(OPERATOR_RULE).token();
        let mut visitor = Visitor {
            host: 2,
            ..Visitor::default()
        };
        match door {
            Door::Unix => {
                let socket = plan.path("socket");
                plan = plan.options(&["-u", socket.to_str().unwrap()]);
            }
            Door::Tcp => {
                let founders = format!("1={}", reserved_addr());
                plan = plan.file("--cluster-key-file", CLUSTER_KEY).options(&[
                    "--node-id",
                    "1",
                    "--initial-cluster",
                    &founders,
                ]);
            }
            Door::Tls => {
                let authority = Authority::new(plan.folder.path(), "authority");
                let year = Duration::from_secs(365 * 24 * 3600);
                let (own, lab) = (authority.issue("node", year), authority.issue("lab", year));
                plan = plan
                    .options(&["--tls-cert", &own.certificate, "--tls-key", &own.key])
                    .options(&["--tls-client-ca", &authority.file]);
                let key = Some(Path::new(&lab.key));
                let identity = Identity::read(Path::new(&lab.certificate), key, None).unwrap();
                let roots = Roots::read(Path::new(&authority.file)).unwrap();
                visitor.tls = Some(client_config(Some(&identity), &roots).unwrap());
            }
        }
        let mut operator = Visitor {
            host: 9,
            ..visitor.clone()
        };
        if key == Key::Set {
            plan = plan.hmac_key();
            operator.secret = Secret::Right;
        }
        let node = plan.start();
        let connect = || operator.pyro(&node, Family::Pyro4).unwrap();
        let mut connection = (door != Door::Unix).then(connect);
        Self {
            cluster_id: connection.as_mut().map(cluster_id),
            node,
            visitor,
            operator,
            connection,
        }
    }

    fn visitor(&self, proof: Proof) -> Visitor {
        let has_cluster_key = matches!(proof, Proof::ClusterKey | Proof::BothKeys);
        Visitor {
            secret: match proof {
                Proof::Secret | Proof::Token | Proof::BothKeys => Secret::Right,
                Proof::WrongSecret | Proof::WrongCertificate => Secret::Wrong,
                Proof::None | Proof::ClusterKey | Proof::Certificate => Secret::None,
            },
            cluster_id: self.cluster_id.clone().filter(|_| has_cluster_key),
            ..self.visitor.clone()
        }
    }

    /// Puts `name` back as it was. If `owner` is given, `mine` becomes its own.
    fn reset(&mut self, name: &str, owner: Option<(&Visitor, Protocol)>) {
        let owner = owner.filter(|_| name == "mine");
        let is_kept = NAMES.contains(&name) && owner.is_none();
        let target = format!("/api/v1/names/{name}");
        let register = |client: &mut Client| {
            let args = vec![name.into(), OLD_URI.into()];
            client.call("register", args, vec![]).unwrap();
        };
        match (&mut self.connection, is_kept) {
            (Some(client), true) => register(client),
            (Some(client), false) => drop(client.remove(name).unwrap()),
            (None, _) => {
                let method = if is_kept { "PUT" } else { "DELETE" };
                let (status, body) = self
                    .operator
                    .http_with(&self.node, method, &target, OLD_URI);
                assert!(status < 300 || status == 404, "{body}");
            }
        }
        match owner {
            Some((visitor, Protocol::Http)) => {
                let (status, body) = visitor.http_with(&self.node, "PUT", &target, OLD_URI);
                assert_eq!(status, 201, "{body}");
            }
            Some((visitor, Protocol::Pyro(family))) => {
                register(&mut visitor.pyro(&self.node, family).unwrap());
            }
            None => {}
        }
    }

    /// Returns the names that are not as [`Self::reset`] leaves them.
    fn changed(&mut self) -> BTreeSet<String> {
        let is_old: BTreeMap<String, bool> = match &mut self.connection {
            Some(client) => {
                let entries = client.list().unwrap().into_iter();
                let is_old = |entry: Entry| entry.uri == OLD_URI && entry.tags.is_empty();
                entries.map(|(name, entry)| (name, is_old(entry))).collect()
            }
            None => {
                let (_, body) = self.operator.http(&self.node, "GET", "/api/v1/names");
                let found: Json = serde_json::from_str(&body).unwrap();
                let name = |record: &Json| record["name"].as_str().unwrap().to_owned();
                let is_old = |it: &Json| it["uri"] == OLD_URI && it["metadata"][0].is_null();
                let records = found["names"].as_array().unwrap().iter();
                records.map(|it| (name(it), is_old(it))).collect()
            }
        };
        let names = is_old.keys().map(String::as_str).chain(NAMES);
        let changed = names.filter(|name| is_old.get(*name) != Some(&true));
        changed.map(str::to_owned).collect()
    }

    /// Tries all operations with the right in `column`, or with none. Returns the differences from the table.
    fn play(&mut self, proof: Proof, protocol: Protocol, column: Option<usize>) -> Vec<String> {
        let visitor = self.visitor(proof);
        let mut client = match protocol {
            Protocol::Pyro(family) => match visitor.pyro(&self.node, family) {
                Ok(client) => Some((client, family)),
                // A refused handshake denies everything.
                Err(_) if column.is_none_or(|column| column == 0) => return Vec::new(),
                Err(error) => return vec![format!("refused: {error}")],
            },
            Protocol::Http => None,
        };
        let has_own = column.is_some_and(|column| RIGHTS[column].contains("write:own"));
        let owner = has_own.then_some((&visitor, protocol));
        for name in NAMES {
            self.reset(name, owner);
        }
        let mut differences = Vec::new();
        for (operation, name, cells) in OPERATIONS {
            let is_allowed = match &mut client {
                Some((client, family)) => operation.by_pyro(client, *family, name),
                None => operation.by_http(&visitor, &self.node, name),
            };
            let Some(is_allowed) = is_allowed else {
                continue;
            };
            // What a denied call has changed shows at the next look.
            let changed = match is_allowed && !name.is_empty() {
                true => self.changed(),
                false => BTreeSet::new(),
            };
            let cell = column.map_or("-", |column| cells.split(' ').nth(column).unwrap());
            let expected = (cell == "+" && !name.is_empty()).then(|| name.to_owned());
            if is_allowed != (cell != "-") || changed != BTreeSet::from_iter(expected) {
                differences.push(format!(
                    "{operation:?} {name}: expected {cell}, allowed {is_allowed}, changed {changed:?}"
                ));
            }
            changed.iter().for_each(|name| self.reset(name, owner));
        }
        for name in self.changed() {
            differences.push(format!("{name} has changed by a call that was denied"));
            self.reset(&name, None);
        }
        differences
    }
}

/// Plays the callers of one server. Returns the differences from the table.
fn play_all(door: Door, key: Key) -> Vec<String> {
    let mut stage = Stage::new(door, key);
    let mut differences = Vec::new();
    let callers = CALLERS.iter().filter(|it| (it.0, it.1) == (door, key));
    for &(_, _, proof, who, gets_rights) in callers {
        // A caller that the rule must not admit is tried against one that allows everything.
        let rights = match gets_rights {
            true => Vec::from_iter((0..).map(Some).zip(RIGHTS)),
            false => vec![(None, "may = ['read', 'write', 'admin']")],
        };
        for (column, right) in rights {
            let rule = format!("[[rule]]\nwho = {who}\n{right}\n");
            stage.node.set_rules(&format!("{OPERATOR_RULE}{rule}"));
            for protocol in proof.protocols(door) {
                let place = format!("{door:?}, key {key:?}, {proof:?}, {protocol:?}, {rule:?}");
                let found = stage.play(proof, protocol, column);
                differences.extend(found.iter().map(|found| format!("{place}: {found}")));
            }
        }
    }
    differences
}

#[test]
#[ignore = "slow"]
fn every_protocol_decides_every_operation_of_every_caller_as_the_table_says() {
    let differences: Vec<String> = std::thread::scope(|scope| {
        let servers = [Door::Unix, Door::Tcp, Door::Tls]
            .map(|door| [Key::Unset, Key::Set].map(|key| scope.spawn(move || play_all(door, key))));
        let servers = servers.into_iter().flatten();
        servers.flat_map(|it| it.join().unwrap()).collect()
    });
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
