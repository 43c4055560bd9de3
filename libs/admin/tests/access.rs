//! Access files whose rules cannot have their effect.

use hearth_admin::access::{Access, Ask, Entrances, Identity, Mistake};

/// Reads rules that are written as `KEY = VALUE; …`, one rule a text. Each key gets a line.
fn parse(rules: &[&str]) -> Result<Access, Vec<Mistake>> {
    let rules = rules.iter().map(|rule| rule.replace("; ", "\n"));
    let text: String = rules.map(|rule| format!("[[rule]]\n{rule}\n")).collect();
    Access::parse(&text)
}

fn access(rules: &[&str]) -> Access {
    parse(rules).unwrap_or_else(|mistakes| panic!("{rules:?}: {mistakes:?}"))
}

fn lines(all: &[Mistake]) -> String {
    Vec::from_iter(all.iter().map(ToString::to_string)).join("\n")
}

fn mistakes(rules: &[&str]) -> String {
    lines(&parse(rules).err().unwrap_or_default())
}

#[test]
fn a_text_that_is_unlikely_to_be_meant_is_a_mistake_unless_it_is_literal() {
    for (key, text, advice) in [
        ("may_not", "write:telescope.*", "remove the star"),
        ("may_not", "write:.*", "no wildcards or patterns"),
        ("may_not", "write:*", "no wildcards"),
        ("may_not", r"write:^telescope\.", "no wildcards"),
        ("may_not", "write:dome[0-9]", "no wildcards"),
        ("may_not", "write:dome.%", "no wildcards"),
        ("may_not", "write:dome...", "no wildcards"),
        ("may", "write:dome.?", "no wildcards"),
        ("may_not", "write: telescope.", "spaces"),
        ("may_not", "write:telescope. ", "spaces"),
        ("may_not", "write:telescope. admin", "spaces"),
        ("may_not", "write:\u{200b}telescope.", "invisible"),
        ("may_not", "write:telescope., write:dome.", "in a list"),
        ("may_not", "write:telescope.,dome.", "in a list"),
        ("may_not", "write:telescope. write:dome.", "in a list"),
        ("may", "write:own:lab.", "in a list"),
        ("may_not", "write:\"telescope.\"", "quotes"),
        ("who", "cert:*.lab", "no wildcards"),
        ("who", "cert: guest", "spaces"),
        ("who", "cert:guest, cert:visitor", "in a list"),
        ("who", "cert:CN=guest", "without CN="),
        ("who", "10.1.7.12/16", "whole network 10.1.0.0/16"),
        ("who", "::ffff:10.1.0.0/112", "write 10.1.0.0/16"),
        ("who", "0.0.0.0", "write anyone"),
    ] {
        let other = match key {
            "who" => "may = 'read'",
            _ => "who = 'anyone'",
        };
        let found = mistakes(&[&format!("{other}; {key} = [\n'{text}']")]);
        assert!(found.starts_with("line 4: "), "{text}: {found}");
        assert!(found.contains(advice), "{text}: {found}");
        let literal = format!("{other}; {key} = {{ literal = '{text}' }}");
        assert_eq!(mistakes(&[&literal]), "", "{text}");
    }
    let starred = access(&["who = 'unix'; may = [{ literal = 'write:a*' }]"]);
    let caller = Identity {
        address: None,
        has_key: false,
        has_cluster_key: false,
        certificate_names: [].into(),
    };
    assert!(starred.decide(&caller, Ask::Write("a*b")).is_allowed);
    assert!(!starred.decide(&caller, Ask::Write("ab")).is_allowed);
}

#[test]
fn the_literal_that_a_refusal_advises_can_be_pasted() {
    for prefix in [
        r"cafe\u0301*",
        r"lab\u200b.",
        r#"a\\b\"c"#,
        r"a\nb\u009b\u202e\U000e0100",
    ] {
        let rule = format!("who = 'anyone'; may = \"write:{prefix}\"");
        let refusal = mistakes(&[&rule]);
        assert!(!refusal.contains(hearth_text::is_invisible), "{refusal}");
        let (_, literal) = refusal.split_once("as it stands, write ").unwrap();
        let pasted = format!("who = 'anyone'; may = {literal}");
        let meant = format!("who = 'anyone'; may = {{ literal = \"write:{prefix}\" }}");
        assert_eq!(access(&[&pasted]).digest(), access(&[&meant]).digest());
    }
}

#[test]
fn a_rule_that_others_undo_is_a_mistake() {
    let ban = "who = '10.1.0.0/16'; may_not = 'write:dome.'";
    let open = "who = 'anyone'; may = ['read', 'write']";
    let camera = "who = '10.9.0.8'; may = ['read', 'write:camera.']";
    let late =
        "line 4: may_not 'write:dome.' does not hold for 10.1.0.0/16, because the rule on line 1 ";
    for (rules, expected) in [
        (&[open, ban][..], late),
        (&["who = '10.0.0.0/8'; may = 'write:do'", ban], late),
        (&["who = 'anyone'; may = 'write:own'", ban], late),
        (
            &["who = '0.0.0.0/0'; may_not = 'write'", open],
            "line 1: may_not 'write' does not hold for clients that come by IPv6",
        ),
        (
            &["who = 'anyone'; may = ['write', 'write:own']"],
            "line 1: 'write:own' limits nothing beside 'write'",
        ),
        (
            &["who = '10.1.0.0/16'; may = 'read'", open],
            "line 1: this rule limits nothing: the rule on line 4 ",
        ),
        (
            &[open, "who = 'loopback'; may = ['read', 'write:own']"],
            "line 4: this rule limits nothing: the rule on line 1 ",
        ),
        (
            &[
                camera,
                "who = 'anyone'; via = 'pyro'; may = ['read', 'write']",
            ],
            "line 1: this rule limits nothing for Pyro clients: the rule on line 4 allows its clients the same, and 'write' too",
        ),
        (
            &["who = '10.9.0.7'; may_not = 'write'", camera, open],
            "line 4: this rule limits nothing: the rule on line 7 ",
        ),
        (
            &[
                "who = '10.9.0.8'; may = 'write:camera.'; may_not = 'write'",
                open,
            ],
            "line 1: 'write:camera.' allows nothing",
        ),
        (
            &["who = '10.1.0.0/16'; may = []", open],
            "line 1: the rule decides nothing",
        ),
        (
            &["who = []; may_not = 'write'", open],
            "line 1: the rule is for nobody",
        ),
    ] {
        let found = mistakes(rules);
        assert!(found.starts_with(expected), "{rules:?}: {found}");
        assert_eq!(found.lines().count(), 1, "{rules:?}: {found}");
    }
}

#[test]
fn sound_rules_are_accepted() {
    let open = "who = 'anyone'; may = ['read', 'write']";
    for rules in [
        &[
            "who = ['unix', 'loopback']; may = ['read', 'write', 'admin']",
            "who = '10.1.7.0/24'; may = ['read', 'write:telescope.']",
            "who = '10.1.0.0/16'; may = ['read', 'write']; may_not = 'write:telescope.'",
        ][..],
        &[
            "who = 'anyone'; may = 'write:dome.public.'",
            "who = 'anyone'; may = 'write'; may_not = 'write:dome.'",
        ],
        &["who = '10.1.0.0/16'; may = ['read', 'write:own']", open],
        &[
            "who = '10.9.0.8'; may = ['read', 'write:camera.']",
            "who = '10.9.0.8'; may_not = 'write'",
            "who = 'anyone'; via = 'pyro'; may = ['read', 'write']",
            "who = 'anyone'; via = 'http'; may = 'read'",
        ],
        &["who = ['0.0.0.0/0', '::/0']; may_not = 'write'", open],
        &[
            "who = '10.1.0.0/16'; may_not = 'write'",
            "who = '10.1.0.0/16'; may = 'read'",
            open,
        ],
        &[open, "who = 'loopback'; may = 'read'; without_key = true"],
        &[
            open,
            "who = 'anyone'; may = 'write'; may_not = 'write:dome.'; without_key = true",
        ],
        &[
            "who = 'key'; may = 'write'",
            "who = 'anyone'; via = 'pyro'; may = ['read', 'write']",
        ],
        &["who = 'cert:Dome Camera'; may = ['write:größe/a_b-c:', 'write:own']"],
    ] {
        assert_eq!(mistakes(rules), "", "{rules:?}");
    }
}

#[test]
fn a_rule_that_a_server_cannot_apply_is_a_mistake_if_it_lets_clients_in() {
    let mut plain = Entrances::default();
    plain.has_tcp = true;
    let mut full = plain;
    (full.has_unix_socket, full.has_hmac_key) = (true, true);
    (full.has_client_ca, full.has_cluster_key) = (true, true);
    for (rule, is_mistake, way_out) in [
        (
            "who = ['loopback', 'cert:guest']; may = 'read'",
            false,
            "--tls-client-ca",
        ),
        (
            "who = ['loopback', 'cert:guest']; may_not = 'read'",
            true,
            "--tls-client-ca",
        ),
        (
            "who = 'cert:guest'; may_not = 'read'; via = 'http'",
            true,
            "--tls-client-ca",
        ),
        ("who = 'key'; may = 'read'", false, "PYRO_HMAC_KEY"),
        ("who = 'key'; may_not = 'read'", true, "PYRO_HMAC_KEY"),
        (
            "who = 'cluster-key'; may = 'read'",
            false,
            "--cluster-key-file",
        ),
        ("who = 'unix'; may_not = 'read'", false, "(-u)"),
        (
            "who = 'anyone'; may = 'read'; without_key = true",
            true,
            "PYRO_HMAC_KEY",
        ),
    ] {
        let access = access(&[rule]);
        let mistakes = access.mistakes_on(&plain).join("\n");
        assert_eq!(!mistakes.is_empty(), is_mistake, "{rule}: {mistakes}");
        let found = if is_mistake {
            mistakes
        } else {
            lines(&access.warnings_on(&plain))
        };
        assert!(found.starts_with("line 1: "), "{rule}: {found}");
        assert!(found.contains(way_out), "{rule}: {found}");
        assert!(access.mistakes_on(&full).is_empty() && access.warnings_on(&full).is_empty());
    }
    let both = access(&["who = ['unix', 'loopback']; may = 'read'; without_key = true"]);
    plain.is_hmac_key_off = true;
    for access in [both, Access::default()] {
        assert!(access.mistakes_on(&plain).is_empty() && access.warnings_on(&plain).is_empty());
    }
}

#[test]
fn a_token_that_no_client_needs_for_its_changes_is_a_mistake() {
    let (key, read) = ("who = 'key'; may = 'write'", "who = 'anyone'; may = 'read'");
    let all_by_key = "who = 'key'; may = ['read', 'write']";
    let open = "who = 'anyone'; may = ['read', 'write']";
    let opened = "who = 'anyone'; may = ['read', 'write']; without_key = true";
    for (rules, has_hmac_key, is_mistake) in [
        (&[key, read][..], false, false),
        // A file that closes the server to all changes must be accepted.
        (&[read], false, false),
        (&[all_by_key, open], false, true),
        (&["who = 'key'; may = 'admin'", open], false, true),
        (&[key, "who = 'loopback'; may = 'write'"], false, false),
        (&[key, "who = 'anyone'; may = 'write:own'"], false, false),
        (
            &[key, "who = '::/0'; may_not = 'write:a'", open],
            false,
            false,
        ),
        (&["who = '10.1.0.0/16'; may = 'write'"], false, true),
        (&["who = '10.1.0.0/16'; may = 'write'"], true, false),
        (&[all_by_key, opened], true, true),
    ] {
        let mut entrances = Entrances::default();
        (entrances.has_token, entrances.has_hmac_key) = (true, has_hmac_key);
        let found = access(rules).mistakes_on(&entrances).concat();
        assert_eq!(found.contains("protects nothing"), is_mistake, "{rules:?}");
    }
}

#[test]
fn a_rule_with_via_holds_for_one_protocol() {
    let caller = Identity {
        address: Some([10, 1, 7, 12].into()),
        has_key: false,
        has_cluster_key: false,
        certificate_names: [].into(),
    };
    let may = |access: &Access, ask| access.decide(&caller, ask).is_allowed;
    let rules = [
        "who = 'anyone'; via = 'pyro'; may = ['read', 'write']",
        "who = 'anyone'; may = 'read'",
    ];
    let both = access(&rules);
    assert!(may(&both, Ask::Write("a")) && may(both.for_http(), Ask::Read));
    assert!(!may(both.for_http(), Ask::Write("a")));
    assert_eq!(mistakes(&rules), "");

    let only_http = access(&["who = 'anyone'; via = 'http'; may = 'write:own'"]);
    assert!(!may(&only_http, Ask::Write("a")) && may(only_http.for_http(), Ask::Write("a")));
    assert!(only_http.needs_owners() && !only_http.is_built_in());

    let late = [
        "who = 'anyone'; may = 'write'",
        "who = 'anyone'; via = 'http'; may_not = 'write'",
    ];
    assert!(mistakes(&late).starts_with("line 4: may_not 'write' does not hold"));
    let mistakes = Access::parse("[[rule]]\nwho = 'anyone'\nvia = 'https'\nmay = 'read'");
    assert!(mistakes.is_err_and(|all| all.iter().map(|it| it.line).eq([3])));
}
