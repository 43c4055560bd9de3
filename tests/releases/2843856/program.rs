// Programs as the documentation of this release showed them.

#[tokio::test(flavor = "multi_thread")]
async fn a_name_server_starts_with_the_settings_in_the_old_fields() {
    use hearth_cli::{Config, locate_ns};
    use hearth_node::config::{Bind, NodeConfig};

    let port = hearth_ports::reserved_port();
    let config = NodeConfig {
        bind: Bind::Tcp { host: "127.0.0.1".to_owned(), port },
        ..NodeConfig::default()
    };
    let ns = hearth_node::start_ns(config).await.unwrap();
    assert_eq!(ns.uri(), format!("PYRO:Pyro.NameServer@127.0.0.1:{port}"));
    let mut name_server = locate_ns(Some("127.0.0.1"), Some(port), &Config::default()).await.unwrap();
    assert_eq!(name_server.count().await.unwrap(), 1);
    ns.shutdown().await;
}

#[test]
fn a_command_line_is_read() {
    use hearth_node::args::{Args, Parsed};

    let words = ["hearthd", "-n", "neptune", "--node-id=3", "-x", "--bogus", "--http", "1"];
    let Parsed::Args(args, mistakes) = Args::read(words.map(Into::into)) else { panic!() };
    assert_eq!((args.host.as_deref(), args.node_id.as_deref(), args.nobc), (Some("neptune"), Some("3"), true));
    assert_eq!(mistakes[0], "--bogus: unknown option");
    assert!(mistakes[1].starts_with("--http: "), "{mistakes:?}");
    assert!(matches!(Args::read(["hearthd", "-V"].map(Into::into)), Parsed::Text(_)));
}
