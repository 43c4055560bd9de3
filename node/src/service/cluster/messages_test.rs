//! The bytes of 0.8.0, which must not change. The responses about probes and the floating address are beside their types.

use super::super::contacts::Contact;
use super::super::enforced::Enforced;
use super::super::transfers::Transfers;
use super::*;
use crate::service::watch::timeline::Cutoff;

#[test]
fn each_request_keeps_its_bytes() {
    let name = || "a".parse().unwrap();
    let second = Duration::from_secs(1);
    let plan = Plan {
        shakes_hands: true,
        patience: second,
        is_spread: false,
    };
    let suspects = vec![(Address::Tcp("h".into(), 7), ["o".to_owned()].into())];
    for (request, bytes) in [
        (Request::LoopbackNotes, "loopback 1"),
        (Request::Enforced, "enforced"),
        (Request::Running, "running"),
        (Request::Floating, "floating"),
        (Request::Contacts, "contacts"),
        (Request::Transfers, "transfers"),
        (Request::Probes, r#""Trials""#),
        (Request::ClientPort, r#""ClientPort""#),
        (
            Request::Expect(([10, 0, 0, 2], 7).into()),
            r#"{"Expect":"10.0.0.2:7"}"#,
        ),
        (
            Request::Reserve(name(), 1 << 70, second),
            r#"{"BeginHeadStart":["a",1180591620717411303424,{"secs":1,"nanos":0}]}"#,
        ),
        (
            Request::EndGranting(name(), 5, second),
            r#"{"EndGranting":["a",5,{"secs":1,"nanos":0}]}"#,
        ),
        (
            Request::Cutoff(second),
            r#"{"Cutoff":{"secs":1,"nanos":0}}"#,
        ),
        (Request::CheckSettings(None), r#"{"Settings":null}"#),
        (
            Request::CheckSettings(Some(HealthCheck::Tcp)),
            r#"{"Settings":"Tcp"}"#,
        ),
        (
            Request::Check(plan, suspects),
            r#"{"Check":[{"shakes_hands":true,"patience":{"secs":1,"nanos":0},"is_spread":false},[[{"Tcp":["h",7]},["o"]]]]}"#,
        ),
    ] {
        // Release 0.8.0 reads a name with and without its quotes.
        let sent = String::from_utf8(json(&request)).unwrap();
        assert_eq!(sent.trim_matches('"'), bytes.trim_matches('"'));
        let read = Request::decode(bytes.as_bytes()).unwrap();
        assert_eq!(format!("{read:?}"), format!("{request:?}"));
    }
    for unknown in [
        &b""[..],
        b"loopback 2",
        b"Expect",
        b"{\"Later\":1}",
        b"\xff",
    ] {
        assert!(Request::decode(unknown).is_none(), "{unknown:?}");
    }
}

#[test]
fn responses_keep_their_bytes() {
    fn check<T: Serialize + DeserializeOwned>(bytes: &str) {
        let read: T = serde_json::from_str(bytes).unwrap();
        assert_eq!(String::from_utf8(json(read)).unwrap(), bytes);
    }
    check::<Vec<Contact>>(
        r#"[{"id":1,"voter":true,"ns_addr":"h:9090"},{"id":4,"voter":false,"ns_addr":null}]"#,
    );
    check::<Cutoff>(r#"{"older":20,"unknown":30}"#);
    check::<Transfers>(r#"{"3":180500}"#);
    check::<Enforced>(
        r#"{"access":"a","client_tls":"off","keys":["k"],"hmac_key":"","certificate_expires":"2030-01-01T00:00:00Z"}"#,
    );
    assert_eq!(NO, b"no");
}
