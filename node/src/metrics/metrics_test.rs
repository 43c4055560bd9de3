//! The text of a scrape: its format, its labels, and the page that describes it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hearth_raft::{ReplicaConfig, StorageLocation};
use hearth_wire::{Dialect, Family, Serializer};

use super::*;

/// A metric as it is described, and the names of its labels.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Described {
    kind: String,
    help: String,
    labels: BTreeSet<String>,
}

/// Returns the metrics of a node that has counted something of each kind.
async fn scraped() -> String {
    let replica = Replica::start(ReplicaConfig {
        node_id: Some(1),
        cluster_name: "test".to_owned(),
        storage: StorageLocation::Memory,
        cluster: None,
    });
    let replica = replica.await.expect("a memory replica starts");
    let metrics = Metrics::new();
    metrics.watch_front(|| FrontNumbers {
        connection_count: 7,
        unconfirmed_read_count: 8,
    });
    let dialect = Dialect::new(Family::Pyro5, Serializer::Serpent);
    let duration = Duration::from_millis(3);
    for kind in [CallKind::Lookup, CallKind::Lookup, CallKind::Other] {
        metrics.calls.add(kind, dialect, CallResult::Ok, duration);
    }
    metrics.http_request("/api/v1/names/{name}", 404);
    metrics.refused.add(Refused::Share);
    metrics.broadcasts.add(Broadcast::Answered);
    metrics.set_guarded(true);
    let text = metrics.scrape(&replica);
    replica.shutdown().await;
    text
}

/// Reads a scrape as strictly as Prometheus' own linter.
fn read(text: &str) -> BTreeMap<String, Described> {
    let mut found: BTreeMap<String, Described> = BTreeMap::new();
    let mut name = String::new();
    let mut series = BTreeSet::new();
    for line in text.lines() {
        if let Some(described) = line.strip_prefix("# HELP ") {
            let (new, help) = described.split_once(' ').expect(line);
            name = new.to_owned();
            let help = help.to_owned();
            let twice = found.insert(
                name.clone(),
                Described {
                    help,
                    ..Described::default()
                },
            );
            assert_eq!(twice, None, "{line}");
            continue;
        }
        let metric = found.get_mut(&name).expect("a description comes first");
        if let Some(typed) = line.strip_prefix("# TYPE ") {
            let (same, kind) = typed.split_once(' ').expect(line);
            assert_eq!((same, &*metric.kind), (&*name, ""), "{line}");
            metric.kind = kind.to_owned();
            continue;
        }
        let (labelled, value) = line.rsplit_once(' ').expect(line);
        assert!(value.parse::<f64>().is_ok(), "{line}");
        assert!(series.insert(labelled.to_owned()), "twice: {line}");
        let (sample, labels) = labelled.split_once('{').unwrap_or((labelled, "}"));
        let suffix = sample.strip_prefix(&*name).expect(line);
        let suffixes: &[&str] = match &*metric.kind {
            "histogram" => &["_bucket", "_sum", "_count"],
            _ => &[""],
        };
        assert!(suffixes.contains(&suffix), "{line}");
        let labels = labels.strip_suffix('}').expect(line);
        for label in labels.split(',').filter(|label| !label.is_empty()) {
            let (label, value) = label.split_once('=').expect(line);
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "\"_./{}+-".contains(c);
            assert!(value.len() < 40 && value.chars().all(is_plain), "{line}");
            if label != "le" {
                metric.labels.insert(label.to_owned());
            }
        }
    }
    found
}

#[tokio::test]
async fn the_text_follows_the_rules_of_prometheus() {
    let text = scraped().await;
    let metrics = read(&text);
    assert!(metrics.len() > 40, "{text}");
    for (name, metric) in &metrics {
        assert!(
            name.starts_with("hearth_") || name.starts_with("process_"),
            "{name}"
        );
        let is_counter = metric.kind == "counter";
        assert_eq!(name.ends_with("_total"), is_counter, "{name}");
        assert!(!metric.help.is_empty(), "{name}");
    }
    for line in [
        r#"hearth_requests_total{method="lookup",protocol="pyro5",serializer="serpent",result="ok"} 2"#,
        r#"hearth_requests_total{method="/api/v1/names/{name}",protocol="http",serializer="json",result="error"} 1"#,
        r#"hearth_request_duration_seconds_bucket{group="lookup",le="0.0025"} 0"#,
        r#"hearth_request_duration_seconds_bucket{group="lookup",le="0.005"} 2"#,
        r#"hearth_request_duration_seconds_bucket{group="lookup",le="0.25"} 2"#,
        r#"hearth_request_duration_seconds_bucket{group="lookup",le="+Inf"} 2"#,
        r#"hearth_request_duration_seconds_count{group="lookup"} 2"#,
        r#"hearth_connections_refused_total{reason="address_share"} 1"#,
        r#"hearth_connections_refused_total{reason="full"} 0"#,
        r#"hearth_broadcasts_total{result="answered"} 1"#,
        r#"hearth_raft_role{role="leader"} 1"#,
        "hearth_connections 7",
        "hearth_unconfirmed_reads_total 8",
        "hearth_autoclean_guard_active 1",
        "hearth_names 0",
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
}

/// Reads the tables of `docs/reference/metrics.md`.
fn documented() -> BTreeMap<String, Described> {
    let page = include_str!("../../../docs/reference/metrics.md");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `"));
    rows.map(|row| {
        let cells: Vec<&str> = row.trim_end_matches(" |").split(" | ").collect();
        let [name, kind, labels, help] = cells[..] else {
            panic!("not four cells: {row}");
        };
        let labels = labels.split('`').skip(1).step_by(2);
        let described = Described {
            kind: kind.to_owned(),
            help: help.replace('`', ""),
            labels: labels.map(str::to_owned).collect(),
        };
        (name.trim_end_matches('`').to_owned(), described)
    })
    .collect()
}

#[tokio::test]
async fn the_page_about_metrics_describes_each_of_them() {
    let documented = documented();
    let metrics = read(&scraped().await);
    let names = |of: &BTreeMap<String, Described>| of.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&documented), names(&metrics));
    for (name, metric) in &metrics {
        let described = &documented[name];
        assert_eq!(
            (&described.kind, &described.help),
            (&metric.kind, &metric.help),
            "{name}"
        );
        // A metric without values shows no labels.
        if !metric.labels.is_empty() {
            assert_eq!(described.labels, metric.labels, "{name}");
        }
    }
}
