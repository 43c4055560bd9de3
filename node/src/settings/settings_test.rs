//! From the words of a command line to a configuration, or to the mistakes in it.

use std::path::PathBuf;
use std::time::Duration;

use hearth_wire::Serializer;

use super::config::{
    AuditConfig, AutocleanConfig, BackupConfig, Bind, LogConfig, Nat, SerializerSet, ServerType,
    StorageLocation,
};
use super::*;

/// The serializers that Pyro4 accepts by default.
const PYRO4_SERIALIZERS: SerializerSet = SerializerSet::EMPTY
    .with(Serializer::Serpent)
    .with(Serializer::Json)
    .with(Serializer::Marshal);

/// Returns the configuration and the notices, or the mistakes.
pub(super) fn run(
    words: &[&str],
    environment: &[(&str, &str)],
) -> Result<(NodeConfig, Vec<String>), Vec<String>> {
    let words = ["hearthd"].iter().chain(words).map(OsString::from);
    let environment = environment
        .iter()
        .map(|(name, value)| (OsString::from(name), OsString::from(value)));
    match load(words, environment) {
        Ok(Request::Run { config, notices }) => Ok((*config, notices)),
        Ok(Request::Print(text)) => panic!("unexpected text: {text}"),
        Err(error) => Err(error.mistakes),
    }
}

fn config(words: &[&str], environment: &[(&str, &str)]) -> NodeConfig {
    match run(words, environment) {
        Ok((config, _)) => config,
        Err(mistakes) => panic!("{words:?} {environment:?}: {mistakes:#?}"),
    }
}

fn notices(words: &[&str], environment: &[(&str, &str)]) -> Vec<String> {
    run(words, environment).unwrap().1
}

#[test]
fn no_arguments_mean_the_defaults() {
    let (config, notices) = run(&[], &[]).unwrap();
    assert_eq!(config.listen.bind, Bind::tcp("localhost", 9090));
    assert_eq!(config.listen.nat, None);
    assert_eq!(config.storage.location, StorageLocation::Memory);
    assert_eq!(config.discovery.unwrap().port, 9091);
    assert!(config.clients.hmac_key.is_none());
    assert_eq!(config.clients.pyro4_serializers, PYRO4_SERIALIZERS);
    assert!(notices.is_empty());
}

#[test]
fn autoclean_has_an_option() {
    for words in [&["--autoclean", "30"][..], &["--autoclean=30s"]] {
        let (config, _) = run(words, &[]).unwrap();
        assert!(config.autoclean.is_some(), "{words:?}");
    }
    let mistakes = run(&["--autoclean", "on"], &[]).unwrap_err();
    assert!(
        mistakes[0].starts_with("--autoclean: invalid duration 'on'"),
        "{mistakes:?}"
    );
}

#[test]
fn every_duration_and_every_size_may_have_a_unit() {
    fn same<T: PartialEq + std::fmt::Debug>(
        setting: &table::Setting<T>,
        bare: &str,
        with_unit: &str,
    ) {
        assert_eq!(
            setting.parse(bare).unwrap(),
            setting.parse(with_unit).unwrap(),
            "{}",
            setting.row.name
        );
    }
    for setting in [
        &table::AUTOCLEAN,
        &table::HEALTH_INTERVAL,
        &table::LOOKUP_WAIT,
        &table::COMMTIMEOUT,
        &table::HEADER_TIMEOUT,
        &table::LOG_SLOW,
        &table::SNAPSHOT_EVERY,
        &table::CALL_TIMEOUT,
    ] {
        same(setting, "90", "90s");
        same(setting, "3600", "1h");
    }
    same(&table::HEALTH_TIMEOUT, "1.5", "1500ms");
    same(&table::HEARTBEAT_INTERVAL, "100", "0.1s");
    same(&table::ELECTION_TIMEOUT, "1000-2000", "1s-2s");
    same(&table::MAX_REGISTRATION_SIZE, "1048576", "1MiB");
    same(&table::MAX_MESSAGE_SIZE, "1048576", "1MiB");
    same(&table::AUDIT_LOG_SIZE, "1048576", "1MiB");
    same(&table::LOG_SIZE_MAX, "1048576", "1MiB");
}

#[test]
fn the_timing_of_raft_has_its_own_defaults() {
    let (cluster, tuning) = (
        NodeConfig::default().cluster,
        hearth_raft::Tuning::default(),
    );
    assert_eq!(cluster.election_timeout, tuning.election_timeout);
    assert_eq!(cluster.heartbeat_interval, tuning.heartbeat_interval);
}

#[test]
fn the_log_may_be_kept_short_for_tests() {
    let len_max = |size| {
        config(&[], &[("HEARTH_LOG_SIZE_MAX", size)])
            .storage
            .log_len_max
    };
    assert_eq!(len_max("16384"), 16_384);
    assert_eq!(config(&[], &[]).storage.log_len_max, 64 << 20);
    let mistakes = run(&[], &[("HEARTH_LOG_SIZE_MAX", "16383")]).unwrap_err();
    assert!(mistakes[0].contains("HEARTH_LOG_SIZE_MAX"), "{mistakes:?}");
}

#[test]
fn every_mistake_is_reported_at_once() {
    let words = [
        "-p",
        "70000",
        "--bcport=x",
        "-s",
        "bogus",
        "--node-id",
        "0",
        "--bogus",
        "--natport",
        "5",
    ];
    let environment = [
        ("PYRO_COMMTIMEOUT", "abc"),
        ("PYRO_COMPRESSION", "maybe"),
        ("PYRO_PREFER_IP_VERSION", "5"),
        ("PYRO_NS_AUTOCLEAN", "2"),
        ("PYRO_SERIALIZERS_ACCEPTED", "serpent,yaml"),
        ("PYRO_MAX_MESSAGE_SIZE", "-1"),
        ("PYRO_SSL", "yes"),
        ("HEARTH_LOG_FORMAT", "xml"),
    ];
    let mistakes = run(&words, &environment).unwrap_err();
    let options = [
        "--bogus",
        "-p/--port",
        "--bcport",
        "-s/--storage",
        "--node-id",
        "--natport",
    ];
    let variables = environment.map(|(name, _)| name);
    for name in options.into_iter().chain(variables) {
        let count = mistakes
            .iter()
            .filter(|mistake| mistake.starts_with(&format!("{name}: ")))
            .count();
        assert_eq!(count, 1, "{name} in {mistakes:#?}");
    }
    assert_eq!(mistakes.len(), 14, "{mistakes:#?}");
}

#[test]
fn a_mistake_names_the_value_and_the_limit() {
    for (words, expected) in [
        (
            ["-p", "70000"],
            "-p/--port: invalid port '70000': expected 0 to 65535",
        ),
        (
            ["--max-connections", "0"],
            "--max-connections: invalid number '0': expected 1 or more",
        ),
        (
            ["--reads", "fast"],
            "--reads: invalid mode 'fast': expected one of linearizable, available, stale",
        ),
        (
            ["--call-timeout", "1e18"],
            "--call-timeout: invalid duration '1e18': expected 0 to 31622400 seconds, as in 30, 90s or 10m",
        ),
        (
            ["--call-timeout", "0"],
            "--call-timeout: invalid duration '0': expected more than 0 seconds",
        ),
        (
            ["--call-timeout", "soon"],
            "--call-timeout: invalid duration 'soon': expected 0 to 31622400 seconds, as in 30, 90s or 10m",
        ),
    ] {
        assert_eq!(run(&words, &[]).unwrap_err(), [expected]);
    }
    let config = config(&["--call-timeout", "2.5"], &[]);
    assert_eq!(config.clients.call_timeout, Duration::from_millis(2500));
}

#[test]
fn pyro_items_mean_what_they_mean_to_pyro() {
    let (config, notices) = run(
        &[],
        &[
            ("PYRO_HOST", "::1"),
            ("PYRO_NS_PORT", "0"),
            ("PYRO_NS_BCHOST", "192.0.2.1"),
            ("PYRO_NS_BCPORT", "9"),
            ("PYRO_NATHOST", "outside"),
            ("PYRO_NATPORT", "0"),
            ("PYRO_HMAC_KEY", "secret"),
            ("PYRO_COMMTIMEOUT", "1.5"),
            ("PYRO_MAX_MESSAGE_SIZE", "1073741824"),
            ("PYRO_SERIALIZERS_ACCEPTED", "json,msgpack"),
            ("PYRO_SOCK_REUSE", "Off"),
            ("PYRO_COMPRESSION", "TRUE"),
            ("PYRO_SERVERTYPE", "multiplex"),
        ],
    )
    .unwrap();
    assert_eq!(config.listen.bind, Bind::tcp("::1", 0));
    let nat = Nat {
        host: "outside".to_owned(),
        port: None,
    };
    assert_eq!(config.listen.nat, Some(nat));
    assert!(!config.listen.sock_reuse);
    assert_eq!(config.discovery.unwrap().host, "192.0.2.1");
    let clients = config.clients;
    assert_eq!(clients.ns_port, 9090);
    assert_eq!(clients.hmac_key.as_deref(), Some(&b"secret"[..]));
    assert_eq!(clients.idle_timeout, Some(Duration::from_millis(1500)));
    // A longer message could not be replicated.
    assert_eq!(clients.limits.message_len_max, 64 << 20);
    assert!(notices[0].contains("MAX_MESSAGE_SIZE=1073741824"));
    assert!(clients.pyro4_serializers.contains(Serializer::Msgpack));
    assert!(!clients.pyro4_serializers.contains(Serializer::Serpent));
    assert!(clients.compression);
    assert_eq!(clients.server_type, ServerType::Multiplex);
}

#[test]
fn other_name_servers_are_expected_at_the_port_of_pyro() {
    let ns_port = |words: &[&str], port| {
        let config = config(words, &[("PYRO_NS_PORT", port)]);
        (config.listen.bind, config.clients.ns_port)
    };
    let at = |port| Bind::tcp("localhost", port);
    assert_eq!(ns_port(&[], "7"), (at(7), 7));
    assert_eq!(ns_port(&["-p", "8"], "7"), (at(8), 7));
    assert_eq!(ns_port(&["-p", "8"], "x"), (at(8), 9090));
}

#[test]
fn an_empty_host_is_every_interface_and_an_empty_key_is_none() {
    let config = config(&["-n", "", "-k", "", "-u", "", "-s", ""], &[]);
    assert_eq!(config.listen.bind, Bind::tcp("", 9090));
    assert!(config.clients.hmac_key.is_none());
}

#[test]
fn a_key_is_given_once_and_better_not_as_an_option() {
    let mistakes = run(&["-k", "k"], &[("PYRO_HMAC_KEY", "")]).unwrap_err();
    assert_eq!(
        mistakes,
        ["don't use -k and PYRO_HMAC_KEY at the same time"]
    );
    assert!(notices(&["-k", "k"], &[])[0].starts_with("using -k to supply HMAC key"));
    assert!(notices(&[], &[("PYRO_HMAC_KEY", "k")]).is_empty());
}

#[test]
fn the_debug_form_hides_the_key() {
    let config = config(&["-k", "hunter2"], &[]);
    assert!(!format!("{config:?}").contains("hunter2"));
}

#[test]
fn unsupported_storages_are_refused_with_the_way_out() {
    for storage in [
        "sql::memory:",
        "sql:",
        "dbm:",
        "rocksdb:",
        "rocksdb",
        "bogus",
    ] {
        let mistakes = run(&["-s", storage], &[]).unwrap_err();
        assert_eq!(mistakes.len(), 1, "{mistakes:?}");
        assert!(mistakes[0].starts_with("-s/--storage: "), "{mistakes:?}");
    }
    assert_eq!(
        config(&["-s", "rocksdb:a:b"], &[]).storage.location,
        StorageLocation::Rocks(PathBuf::from("a:b"))
    );
    assert_eq!(
        config(&["-s", "sql:names.sqlite"], &[]).storage.location,
        StorageLocation::Sql(PathBuf::from("names.sqlite"))
    );
}

#[test]
fn files_of_pyro_are_for_one_node_alone() {
    for peers in [
        &["--initial-cluster", "1=localhost:9", "--node-id", "1"][..],
        &["--join", "localhost:9"],
        &["--peer-addr", "localhost:9"],
    ] {
        let mistakes = run(&[&["-s", "sql:n.db"], peers].concat(), &[]).unwrap_err();
        assert_eq!(mistakes.len(), 1, "{mistakes:?}");
        for part in ["-s/--storage: ", "rocksdb:DIR", "nsctl import sql:n.db"] {
            assert!(mistakes[0].contains(part), "{mistakes:?}");
        }
    }
}

#[test]
fn nat_rules_are_pyros() {
    let mistakes = run(&["-u", "/tmp/s", "--nathost", "out"], &[]).unwrap_err();
    assert!(mistakes[0].contains("cannot use nathost together with unixsocket"));
    let mistakes = run(&[], &[("PYRO_NATPORT", "80")]).unwrap_err();
    assert!(mistakes[0].contains("must provide nathost with natport"));
    assert_eq!(config(&[], &[("PYRO_NATPORT", "0")]).listen.nat, None);
}

#[test]
fn addresses_that_no_location_can_hold_are_refused() {
    let long = "x".repeat(108);
    for words in [
        ["-n", "[::1]"],
        ["-n", "two words"],
        ["-u", "/tmp/a:b"],
        ["-u", "./u:/tmp/a"],
        ["-u", &long],
    ] {
        assert!(run(&words, &[]).is_err(), "{words:?}");
    }
}

#[test]
fn a_message_is_always_limited() {
    let limit = |size| {
        let (config, notices) = run(&[], &[("PYRO_MAX_MESSAGE_SIZE", size)]).unwrap();
        let limits = config.clients.limits;
        assert_eq!(limits.inflated_len_max, limits.message_len_max);
        (limits.message_len_max, notices.len())
    };
    assert_eq!(limit("1000"), (1000, 0));
    assert_eq!(limit("0"), (8 << 20, 1));
    // Pyro5's own default.
    assert_eq!(limit("1073741824"), (64 << 20, 1));
}

#[test]
fn a_registration_has_a_limit_that_fits_into_a_message() {
    let fit = |message: Option<&str>, registration: Option<&str>| {
        let environment = [
            ("PYRO_MAX_MESSAGE_SIZE", message),
            ("HEARTH_MAX_REGISTRATION_SIZE", registration),
        ];
        let given = environment.into_iter();
        let given: Vec<_> = given
            .filter_map(|(name, text)| Some((name, text?)))
            .collect();
        let (config, _) = run(&[], &given)?;
        Ok(config.clients.registration_len_max)
    };
    let (gigabyte, most) = (Some("1073741824"), 64 << 20);
    assert_eq!(fit(None, None), Ok(1 << 20));
    assert_eq!(fit(None, Some("5000")), Ok(5000));
    assert_eq!(fit(None, Some("8388608")), Ok(8 << 20));
    assert_eq!(fit(Some("1000"), None), Ok(1000));
    assert_eq!(fit(gigabyte, None), Ok(1 << 20));
    assert_eq!(fit(gigabyte, Some("67108864")), Ok(most));
    let mistakes: Vec<String> = fit(None, Some("8388609")).unwrap_err();
    assert_eq!(mistakes.len(), 1, "{mistakes:?}");
    for part in ["HEARTH_MAX_REGISTRATION_SIZE: ", "8388609", "8388608"] {
        assert!(mistakes[0].contains(part), "{mistakes:?}");
    }
    assert!(fit(gigabyte, Some("67108865")).is_err());
    assert!(fit(None, Some("0")).is_err());
}

#[test]
fn pickles_are_accepted_where_they_are_named() {
    let accepted = |list| {
        let (config, notices) = run(&[], &[("PYRO_SERIALIZERS_ACCEPTED", list)]).unwrap();
        assert!(notices.is_empty(), "{notices:?}");
        config.clients.pyro4_serializers
    };
    let with_pickles = PYRO4_SERIALIZERS
        .with(Serializer::Pickle)
        .with(Serializer::Dill);
    assert_eq!(accepted("serpent, json,marshal,pickle,dill"), with_pickles);
    let only_pickles = SerializerSet::EMPTY
        .with(Serializer::Pickle)
        .with(Serializer::Cloudpickle);
    assert_eq!(accepted("pickle,cloudpickle"), only_pickles);
}

#[test]
fn pickle_protocols_have_the_range_of_python() {
    let protocols = |pickle, dill| {
        let environment = [
            ("PYRO_PICKLE_PROTOCOL_VERSION", pickle),
            ("PYRO_DILL_PROTOCOL_VERSION", dill),
        ];
        let (config, _) = run(&[], &environment)?;
        Ok((config.clients.pickle_protocol, config.clients.dill_protocol))
    };
    let clients = config(&[], &[]).clients;
    assert_eq!((clients.pickle_protocol, clients.dill_protocol), (5, 5));
    assert_eq!(protocols("2", "4"), Ok((2, 4)));
    let mistakes: Vec<String> = protocols("1", "6").unwrap_err();
    assert_eq!(mistakes.len(), 2, "{mistakes:?}");
    assert!(mistakes[0].ends_with("expected 2 to 5"), "{mistakes:?}");
}

#[test]
fn the_log_goes_where_pyro_would_write_it() {
    let log = |words: &[&str], environment: &[_]| {
        let LogConfig {
            file,
            may_fall_back,
            ..
        } = config(words, environment).logging;
        (file.map(|file| file.display().to_string()), may_fall_back)
    };
    let file = |name: &str, may_fall_back| (Some(name.to_owned()), may_fall_back);
    let stderr = (None, false);
    let level = ("PYRO_LOGLEVEL", "DEBUG");
    assert_eq!(log(&[], &[("PYRO_LOGFILE", "/x")]), stderr);
    assert_eq!(
        log(&[], &[("PYRO_LOGFILE", "/x"), ("PYRO_LOGLEVEL", "")]),
        stderr
    );
    assert_eq!(log(&[], &[("PYRO_LOGFILE", "/x"), level]), file("/x", true));
    assert_eq!(log(&[], &[level]), file("pyro.log", true));
    for empty in ["", "{stderr}"] {
        assert_eq!(log(&[], &[("PYRO_LOGFILE", empty), level]).0, None);
    }
    assert_eq!(log(&["--log-level", "info"], &[level]), stderr);
    assert_eq!(
        log(&["--log-level", "info"], &[("PYRO_LOGFILE", "/x")]),
        file("/x", true)
    );
    assert_eq!(
        log(&["--log-file", "/y"], &[("PYRO_LOGFILE", "/x"), level]),
        file("/y", false)
    );
}

#[test]
fn the_origin_of_the_log_level_decides_whether_a_node_reads_it_again() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("hearthd.toml");
    std::fs::write(&file, "log-level = 'info'\n").unwrap();
    let path = file.to_str().unwrap();
    let origin = |words: &[&str], environment: &[(&str, &str)]| {
        let words = [&["--config", path][..], words].concat();
        config(&words, environment).logging.filter_origin
    };
    assert_eq!(origin(&[], &[]), None);
    let option = origin(&["--log-level", "warn"], &[]);
    assert_eq!(option.as_deref(), Some("--log-level"));
    let variable = origin(&[], &[("HEARTH_LOG", "warn")]);
    assert_eq!(variable.as_deref(), Some("HEARTH_LOG"));
}

#[test]
fn a_running_node_takes_a_valid_log_level_out_of_a_file_with_mistakes() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("hearthd.toml");
    let found = |text: &str| {
        std::fs::write(&file, text).unwrap();
        let found = log_filter_in(file.to_str().unwrap())?;
        Ok::<_, String>((found.filter, found.mistakes.len()))
    };
    let filter = |filter: &str, mistake_count: usize| Ok((filter.to_owned(), mistake_count));
    let info = "log-level = 'info'\n";
    assert_eq!(found(info), filter("info,openraft=warn", 0));
    assert_eq!(found("port = 1\n"), filter("warn,openraft=error", 0));
    let other = format!("{info}hots = 'x'\nport = 'y'\n");
    assert_eq!(found(&other), filter("info,openraft=warn", 2));
    for (text, expected) in [
        ("log-level = '=loud='\n", "=loud="),
        ("log-levle = 'info'\n", "log-levle: unknown key"),
        ("log-level = 'info'\nport =\n", "invalid TOML"),
    ] {
        let mistake = found(text).unwrap_err();
        assert!(mistake.contains(expected), "{mistake}");
    }
}

#[test]
fn snapshots_and_the_audit_log_need_no_more_than_a_place() {
    let none = config(&[], &[("HEARTH_SNAPSHOT_EVERY", "6h")]);
    assert!(none.backups.is_none() && none.audit.is_none());
    let both = config(&["--snapshot-dir", "/s", "--audit-log", "/a"], &[]);
    let backups = BackupConfig {
        dir: PathBuf::from("/s"),
        every: Duration::from_secs(86_400),
        keep_count: 7,
    };
    assert_eq!(both.backups, Some(backups));
    let audit = AuditConfig {
        file: PathBuf::from("/a"),
        len_max: 64 << 20,
        keep_count: 9,
    };
    assert_eq!(both.audit, Some(audit));
    for every in ["9s", "0", "soon", "400d"] {
        let mistakes = run(&["--snapshot-every", every], &[]).unwrap_err();
        assert!(mistakes[0].contains(every), "{mistakes:?}");
    }
}

#[test]
fn an_empty_path_is_a_mistake_unless_it_means_standard_error() {
    for option in [
        "--snapshot-dir",
        "--audit-log",
        "--http-token-file",
        "--tls-cert",
        "--tls-client-ca",
    ] {
        let mistakes = run(&[option, ""], &[]).unwrap_err();
        assert_eq!(mistakes.len(), 1, "{mistakes:?}");
        assert!(
            mistakes[0].starts_with(&format!("{option}: the path is empty")),
            "{mistakes:?}"
        );
    }
    assert_eq!(config(&["--log-file", ""], &[]).logging.file, None);
}

#[test]
fn the_http_server_has_a_port_and_may_have_a_host() {
    for (text, host, port) in [
        ("9093", None, 9093),
        (":9093", Some(""), 9093),
        ("localhost:0", Some("localhost"), 0),
        ("[::1]:9093", Some("::1"), 9093),
    ] {
        let address = config(&["--http", text], &[]).http.bind.unwrap();
        assert_eq!((address.host.as_deref(), address.port), (host, port));
    }
    for text in ["", "localhost", "::1:9093", "[::1]", "h:70000"] {
        assert!(run(&["--http", text], &[]).is_err(), "{text}");
    }
}

#[test]
fn a_home_directory_that_no_shell_expanded_is_reported() {
    let notices = |storage| notices(&["-s", storage], &[]);
    let told = notices("rocksdb:~/names");
    assert!(told.len() == 1 && told[0].contains("$HOME"), "{told:?}");
    assert!(notices("rocksdb:/x~").is_empty());
}

#[test]
fn autoclean_waits_as_long_as_communication_does() {
    let clean = |environment: &[_]| config(&[], environment).autoclean;
    let expected = |period, probe_timeout| {
        Some(AutocleanConfig {
            period: Duration::from_secs(period),
            probe_timeout: Duration::from_secs(probe_timeout),
            grace: Duration::from_secs(20),
            guard: Some(Duration::from_secs(600)),
        })
    };
    assert_eq!(clean(&[]), None);
    assert_eq!(clean(&[("PYRO_NS_AUTOCLEAN", "0.0")]), None);
    assert_eq!(clean(&[("PYRO_NS_AUTOCLEAN", "10")]), expected(10, 5));
    assert_eq!(
        clean(&[("PYRO_NS_AUTOCLEAN", "3"), ("PYRO_COMMTIMEOUT", "2")]),
        expected(3, 2)
    );
}

#[test]
fn a_health_check_has_half_an_interval_unless_it_is_given_a_timeout() {
    for (words, millis) in [
        (&[][..], 2500),
        (&["--health-interval", "0.2"], 1000),
        (
            &["--health-interval", "60", "--health-timeout", "auto"],
            5000,
        ),
        (
            &["--health-interval", "0.2", "--health-timeout", "4.5"],
            4500,
        ),
    ] {
        let health = config(words, &[("HEARTH_HEALTH_CHECK", "pyro")]).health;
        assert_eq!(health.patience().as_millis(), millis, "{words:?}");
    }
    for wrong in ["0", "0.9", "5.1", "soon"] {
        let mistakes = run(&["--health-timeout", wrong], &[]).unwrap_err().concat();
        let expected = format!("'{wrong}': expected auto, or 1 to 5 seconds");
        assert!(mistakes.contains(&expected), "{mistakes}");
    }
    let told = notices(&["--health-timeout", "2"], &[]).concat();
    assert!(told.contains("--health-timeout has no effect"), "{told}");
}

#[test]
fn the_guard_of_autoclean_can_be_switched_off() {
    let guard = |args: &[_], value| {
        let environment = [
            ("PYRO_NS_AUTOCLEAN", "3"),
            ("HEARTH_AUTOCLEAN_GUARD", value),
        ];
        config(args, &environment).autoclean.unwrap().guard
    };
    assert!(guard(&[], "on").is_some());
    assert!(guard(&[], "off").is_none());
    assert!(guard(&["--autoclean-guard", "off"], "on").is_none());
    assert!(guard(&["--autoclean-guard=on"], "off").is_some());
}
