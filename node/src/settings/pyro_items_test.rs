//! Each configuration item of Pyro4 and Pyro5 in the environment of `hearthd`, with a value that it understands and one
//! that it does not.

use std::collections::BTreeSet;

use hearth_originals::items;
use hearth_wire::Family;

use super::*;

/// What `--check-config` says about an item.
enum Fate {
    /// It sets this line.
    Sets(&'static str),
    /// A warning with this part, which the log has as well.
    Warns(&'static str),
    /// A remark with this part. The log does not have it.
    Remarks(&'static str),
}

use Fate::{Remarks, Sets, Warns};

/// Item, valid value, what it does, and an invalid value if there is one.
type Case = (&'static str, &'static str, Fate, &'static str);

const CASES: &[Case] = &[
    ("HOST", "neptune", Sets("host = \"neptune\""), "a b"),
    ("NS_HOST", "neptune", Remarks("is for clients"), ""),
    ("NS_PORT", "0", Sets("port = \"0\""), "abc"),
    ("NS_BCPORT", "0", Sets("bcport = \"0\""), "70000"),
    ("NS_BCHOST", "neptune", Sets("bchost = \"neptune\""), "a b"),
    ("NS_AUTOCLEAN", "3", Sets("autoclean = \"3\""), "2.9"),
    ("NS_LOOKUP_DELAY", "3", Remarks("is for clients"), "soon"),
    ("NATHOST", "outside", Sets("nathost = \"outside\""), "a b"),
    ("NATPORT", "0", Sets("natport = \"0\""), "-1"),
    ("COMPRESSION", "Yes", Sets("compression = \"Yes\""), "maybe"),
    (
        "SERVERTYPE",
        "multiplex",
        Sets("servertype = \"multiplex\""),
        "fork",
    ),
    ("COMMTIMEOUT", "1.5", Sets("commtimeout = \"1.5\""), "soon"),
    ("POLLTIMEOUT", "1.5", Warns("nothing is polled"), "soon"),
    ("ONEWAY_THREADED", "1", Warns("in the order"), "maybe"),
    ("ONEWAY_THREADED", "0", Remarks("in the order"), ""),
    (
        "DETAILED_TRACEBACK",
        "on",
        Warns("no Python frames"),
        "maybe",
    ),
    ("DETAILED_TRACEBACK", "off", Remarks("no Python frames"), ""),
    ("SOCK_REUSE", "no", Sets("sock-reuse = \"no\""), "maybe"),
    ("SOCK_NODELAY", "false", Warns("Nagle"), "maybe"),
    ("SOCK_NODELAY", "TRUE", Remarks("Nagle"), ""),
    (
        "PREFER_IP_VERSION",
        "6",
        Sets("prefer-ip-version = \"6\""),
        "5",
    ),
    ("THREADPOOL_SIZE", "100", Warns("--max-connections"), "many"),
    ("THREADPOOL_SIZE_MIN", "4", Warns("no thread pool"), "few"),
    ("AUTOPROXY", "0", Warns("returns no objects"), "maybe"),
    (
        "PICKLE_PROTOCOL_VERSION",
        "2",
        Sets("pickle-protocol-version = \"2\""),
        "1",
    ),
    (
        "DILL_PROTOCOL_VERSION",
        "2",
        Sets("dill-protocol-version = \"2\""),
        "x",
    ),
    (
        "BROADCAST_ADDRS",
        "10.0.0.255",
        Remarks("is for clients"),
        "",
    ),
    (
        "MAX_MESSAGE_SIZE",
        "2000000",
        Sets("max-message-size = \"2000000\""),
        "-1",
    ),
    ("MAX_RETRIES", "3", Remarks("is for clients"), "x"),
    ("FLAME_ENABLED", "1", Warns("no Python"), "maybe"),
    ("SERIALIZER", "pickle", Remarks("is for clients"), ""),
    (
        "SERIALIZERS_ACCEPTED",
        "json",
        Sets("serializers-accepted = \"json\""),
        "yaml",
    ),
    ("LOGWIRE", "1", Sets("logwire = \"1\""), "maybe"),
    ("METADATA", "0", Warns("always offered"), "maybe"),
    ("REQUIRE_EXPOSE", "0", Warns("methods"), "maybe"),
    ("USE_MSG_WAITALL", "0", Warns("no Python"), "maybe"),
    ("JSON_MODULE", "simplejson", Warns("no Python"), ""),
    ("JSON_MODULE", "json", Remarks("no Python"), ""),
    (
        "SERPENT_BYTES_REPR",
        "1",
        Warns("no reply contains bytes"),
        "maybe",
    ),
    ("ITER_STREAMING", "0", Warns("returns a stream"), "maybe"),
    ("ITER_STREAM_LIFETIME", "1", Warns("its connection"), "soon"),
    ("ITER_STREAM_LINGER", "1", Warns("its connection"), "soon"),
    (
        "LOGLEVEL",
        "INFO",
        Sets("log-level = \"info,openraft=error\""),
        "LOUD",
    ),
    // Without a level, the file has no effect.
    ("LOGFILE", "ns.log", Sets("log-level = \"warn\""), ""),
    ("SSL", "no", Sets("tls = \"off\""), "maybe"),
    (
        "SSL_REQUIRECLIENTCERT",
        "yes",
        Remarks("must present"),
        "maybe",
    ),
    ("SSL_CACERTS", "ca.pem", Remarks("TLS is off"), ""),
    ("SSL_SERVERCERT", "cert.pem", Remarks("TLS is off"), ""),
    ("SSL_SERVERKEY", "key.pem", Remarks("TLS is off"), ""),
    ("SSL_SERVERKEYPASSWD", "hunter2", Remarks("TLS is off"), ""),
    ("SSL_CLIENTCERT", "cert.pem", Remarks("is for clients"), ""),
    ("SSL_CLIENTKEY", "key.pem", Remarks("is for clients"), ""),
    (
        "SSL_CLIENTKEYPASSWD",
        "hunter2",
        Remarks("is for clients"),
        "",
    ),
];

fn check_config(variable: &str, value: &str) -> Result<String, Vec<String>> {
    let words = ["hearthd", "--check-config"].map(OsString::from);
    match load(words, [(variable.into(), value.into())]) {
        Ok(Request::Print(text)) => Ok(text),
        Ok(Request::Run { .. }) => panic!("it would run"),
        Err(error) => Err(error.mistakes),
    }
}

#[test]
fn every_item_is_honoured_or_explained() {
    for (item, value, fate, invalid) in CASES {
        let variable = format!("PYRO_{item}");
        let report = check_config(&variable, value).expect("a valid value");
        let (start, part) = match fate {
            Sets(line) => (*line, ""),
            Warns(part) => (&*format!("# warning: {variable} "), *part),
            Remarks(part) => (&*format!("# {variable}"), *part),
        };
        let is_there = |line: &str| line.starts_with(start) && line.contains(part);
        assert!(report.lines().any(is_there), "{variable}={value}: {report}");
        assert!(!report.contains("hunter2"), "{report}");
        if !invalid.is_empty() {
            let mistakes = check_config(&variable, invalid).expect_err("an invalid value");
            let is_named = |mistake: &String| mistake.starts_with(&format!("{variable}: "));
            assert!(
                mistakes.len() == 1 && mistakes.iter().all(is_named),
                "{variable}={invalid}: {mistakes:?}"
            );
        }
    }
}

/// `libs/originals/tests/configuration.rs` compares the lists of items with those of the real Pyro4 and Pyro5.
#[test]
fn no_item_is_forgotten() {
    let known: BTreeSet<&str> = CASES.iter().map(|(item, ..)| *item).collect();
    let all: BTreeSet<&str> = items(Family::Pyro4).chain(items(Family::Pyro5)).collect();
    assert_eq!(known, all);
}
