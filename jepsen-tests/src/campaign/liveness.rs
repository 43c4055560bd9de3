//! Properties of the cluster after all faults are healed: each node serves reads and writes within a time limit, all
//! nodes have the same state, and no process has ended unexpectedly.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::artifacts::{CheckerVerdict, Valid};
use crate::client::{Client, NO_ADDRESS, Recorder, plain};
use crate::cluster::{Cluster, RECOVERY_TIMEOUT};
use crate::history::{Action, Outcome};
use crate::node;

/// The workload name of the operations of [`check`].
pub const LIVENESS: &str = "liveness";

/// Writes and reads through each node until both operations are answered. The limit only ends a hang; the verdict reports
/// the actual time.
pub async fn check(
    cluster: &mut Cluster,
    recorder: &Arc<Recorder>,
    first_process: u32,
) -> CheckerVerdict {
    let name = "liveness after healing";
    let begin = Instant::now();
    let endpoints = cluster.endpoints();
    let count = endpoints.len();
    for (process, endpoint) in (first_process..).zip(endpoints) {
        let node = endpoint.0;
        let mut client = Client::new(process, vec![endpoint], recorder);
        let subject = format!("liveness.{node}");
        let register = Action::Register {
            name: subject.clone(),
            entry: plain(NO_ADDRESS),
            safe: false,
        };
        for action in [register, Action::Lookup { name: subject }] {
            while let Outcome::Failed(error) | Outcome::Unknown(error) =
                client.perform(action.clone()).await.outcome
            {
                if begin.elapsed() > RECOVERY_TIMEOUT {
                    let node = cluster.node(node);
                    let text = format!(
                        "node {} answers no {} {RECOVERY_TIMEOUT:?} after healing: {error}; its process {}; the end of \
                         its log: {}",
                        node.number(),
                        action.kind(),
                        if node.is_running() {
                            "runs"
                        } else {
                            "has ended"
                        },
                        node.log_tail(5)
                    );
                    return CheckerVerdict::new(name, Valid::False, text);
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
    let text = format!(
        "all {count} nodes serve reads and writes {:.1} s after healing; the limit is {} s",
        begin.elapsed().as_secs_f64(),
        RECOVERY_TIMEOUT.as_secs()
    );
    CheckerVerdict::new(name, Valid::True, text)
}

/// Waits until all members have applied the same index, and compares their states.
pub async fn same_state(cluster: &mut Cluster) -> CheckerVerdict {
    let name = "same state at the end";
    let Some(&node) = cluster.running().first() else {
        return CheckerVerdict::new(name, Valid::False, "no node runs");
    };
    match cluster.same_state(node, RECOVERY_TIMEOUT).await {
        Ok(state) => {
            let text = format!(
                "{} nodes have state {} at index {}",
                state.nodes, state.hash, state.applied
            );
            CheckerVerdict::new(name, Valid::True, text)
        }
        Err(error) => CheckerVerdict::new(name, Valid::False, error.to_string()),
    }
}

/// Checks that all processes still run, and that no log contains a panic.
pub fn processes(cluster: &mut Cluster) -> CheckerVerdict {
    let name = "no unexpected exits";
    let count = cluster.numbers().len();
    let ended = cluster.nodes().filter_map(|node| {
        let number = node.number();
        (!node.is_running()).then(|| format!("node {number} does not run"))
    });
    let mut violations: Vec<String> = ended.collect();
    let mut snapshots = 0;
    for (place, log) in node::logs(cluster.run()) {
        let log = std::fs::read(log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        snapshots += log.matches("a snapshot is installed").count();
        // No fault may make a node lose entries that it has confirmed, and the leader would mend that unseen.
        let reversion = || log.lines().find(|it| it.contains("has gone back in time"));
        if let Some(line) = crate::node::panic_in(&log).or_else(reversion) {
            violations.push(format!("node {place}: {line}"));
        }
    }
    if !violations.is_empty() {
        return CheckerVerdict::new(name, Valid::False, violations.join("; "));
    }
    let text = format!(
        "{count} nodes run, and no log contains a panic; they received {snapshots} snapshots"
    );
    CheckerVerdict::new(name, Valid::True, text)
}
