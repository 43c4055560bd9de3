//! What the web page asks for: searches, the latest changes, and their times.

use super::*;

fn field(page: &Value, key: &str) -> Vec<Value> {
    let names = page["names"].as_array().unwrap().iter();
    names.map(|name| name[key].clone()).collect()
}

#[test]
fn a_search_holds_together_with_the_other_conditions() {
    let (_server, http) = server(&[]);
    for (name, host, tag) in [
        ("a.Laser", "daq", "x"),
        ("b.laser", "gpu", "GPIB"),
        ("c.lens", "daq", "GPIB"),
    ] {
        let entry = json!({"uri": format!("PYRO:o@{host}:1"), "metadata": [tag]});
        put(&http, name, &entry);
    }
    for (query, expected, total) in [
        ("search=LASER", &["a.Laser", "b.laser"][..], 2),
        ("search=LASER&limit=1", &["a.Laser"], 2),
        ("search=LASER&after=a.Laser", &["b.laser"], 2),
        ("search=LASER&prefix=b", &["b.laser"], 1),
        ("search=DAQ&metadata_any=GPIB", &["c.lens"], 1),
        ("search=gpib&regex=c", &["c.lens"], 1),
        ("search=%23gpib+/b/", &["b.laser"], 1),
        ("search=", &["a.Laser", "b.laser", "c.lens"], 3),
        // These keep their meaning.
        ("contains=laser", &["b.laser"], 1),
        ("prefix=A", &[], 0),
        ("metadata_all=gpib", &[], 0),
    ] {
        let page = get(&http, &format!("/api/v1/names?{query}")).json();
        assert_eq!(field(&page, "name"), expected, "{query}");
        assert_eq!(page["total"], total, "{query}");
        assert_eq!(page["total_is_exact"], true, "{query}");
    }
    for query in ["metadata_all=GPIB", "search=laser"] {
        let page = get(
            &http,
            &format!("/api/v1/names?{query}&after=a.Laser&limit=1&total=false"),
        )
        .json();
        assert_eq!(field(&page, "name"), ["b.laser"], "{query}");
        assert_eq!(
            json!([page["total"], page["total_is_exact"]]),
            json!([1, false])
        );
    }
    let many_tags = format!("search={}", "%23a+".repeat(101));
    for (query, reason) in [
        ("search=/(/", "invalid regex"),
        ("total=no", "invalid total"),
        ("search=/a/&regex=b", "cannot be combined with regex"),
        ("search=%23a%7Cb&metadata_any=c", "with metadata_any"),
        (&many_tags, "(101, max=100)"),
    ] {
        let refused = get(&http, &format!("/api/v1/names?{query}"));
        assert_eq!(refused.status, 400, "{refused:?}");
        let detail = refused.json()["detail"].to_string();
        assert!(detail.contains(reason), "{detail}");
    }
}

#[test]
fn a_stream_can_begin_with_the_latest_changes() {
    let (_server, http) = server(&[]);
    let open = |query: &str| {
        let target = format!("/api/v1/events?{query}");
        Events::open(&Request::new(&http, "GET", &target)).0
    };
    let mut from_nothing = open("recent=3");
    let register = |number| put(&http, &format!("n{number}"), &json!({"uri": URI})).json();
    let records: Vec<Value> = (0..6).map(register).collect();
    assert_eq!(from_nothing.next().data["name"], "n0");
    let fourth = records[3]["revision"].as_str().unwrap();
    for (query, first) in [
        ("recent=2".to_owned(), 4),
        ("recent=100".to_owned(), 0),
        (format!("recent=3&since={fourth}"), 1),
    ] {
        let mut events = open(&query);
        for number in first..6 {
            let data = events.next().data;
            assert_eq!(data["name"], format!("n{number}"), "{query}");
            assert!(data["changed_at"].is_string(), "{data}");
        }
    }
    for bad in ["101", "-1", "x"] {
        let refused = get(&http, &format!("/api/v1/events?recent={bad}"));
        assert_eq!(refused.status, 400, "{refused:?}");
    }
}

#[test]
#[ignore = "slow"]
fn the_time_of_a_change_survives_a_stop_and_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let storage = format!("rocksdb:{}", folder.path().join("data").display());
    let (server, http) = server(&["-s", &storage]);
    let times = || field(&get(&http, "/api/v1/names").json(), "changed_at");
    put(&http, "a", &json!({"uri": URI}));
    assert!(server.stop().0.success());

    let server = server_at(&http, &["-s", &storage]);
    let first = times().remove(0);
    assert!(first.is_string(), "{first}");
    let file = folder.path().join("data/rocksdb/hearth-times");
    let saved = std::fs::read(&file).unwrap();
    put(&http, "b", &json!({"uri": URI}));
    until("the times are saved", || {
        std::fs::read(&file).unwrap() != saved
    });
    let before = times();
    drop(server);

    let _server = server_at(&http, &["-s", &storage]);
    assert_eq!((times(), &before[0]), (before.clone(), &first));
}
