//! The `cluster health` command.

use std::time::Instant;

use clap::Args;
use hearth_admin::findings::Finding;
use hearth_cli::Cluster;

use super::cells::leader_text;
use crate::nsctl::exit_code::EXIT_UNREACHABLE;
use crate::nsctl::failure::Failure;
use crate::nsctl::health_status::{self, PROBE_TIMEOUT, line, spares_text};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::{Effect, Session};

const EXAMPLES: &str = "\
Examples:
  nsctl -n localhost cluster health || echo this node is unhealthy
  nsctl --endpoints a,b,c cluster health || echo the cluster is unhealthy

The exit code is 0 if the node can serve reads and writes, every voter answers it and is ready, all members have the same access rules, client TLS and keys, no self-check \
fails, and there is no alarm. The voters check their disks, new connections to each other, and the floating address; this command waits up to 15 s for the \
results, or for --timeout. What a self-check cannot decide is only listed, and so are learners that cannot serve. If the cluster is not healthy, or no node is reached, it is 5. With several endpoints, one healthy node is enough.

JSON: {\"healthy\": false, \"ready\": false, \"leader\": null, \"alarms\": [], \"reason\": \"...\", \
\"voters\": 3, \"voters_ready\": 1, \"may_fail\": 0, \"failed_trials\": [], \"not_known\": [], \"findings\": [...], ...}";

/// Check the cluster; the exit code is 0 if it is healthy
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Health {}

impl Health {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        // If a node is not healthy, its answer is kept and the next endpoint is asked.
        let mut ailing = None;
        let timeout = session.wait_limit.unwrap_or(PROBE_TIMEOUT);
        let deadline = Instant::now() + timeout.min(PROBE_TIMEOUT);
        let work = async |cluster: &mut Cluster<'_>| {
            let health = health_status::ask(cluster, deadline - Instant::now()).await?;
            if health.healthy {
                return Ok(health);
            }
            ailing = Some(health);
            Err(Failure::NotHealthy)
        };
        let health = match session.on_cluster(Effect::Reads, work).await {
            Ok(health) => health,
            Err(failure) => ailing.ok_or(failure)?,
        };
        // Each alarm gets its own line, unless there is no other reason.
        let findings = &health.findings;
        let is_reason = |it: &&Finding| it.is_error() && (!it.is_alarm() || **it == findings[0]);
        let (reasons, others): (Vec<_>, Vec<_>) = findings.iter().partition(is_reason);
        let reason = Vec::from_iter(reasons.iter().map(|it| &*it.text)).join("; ");
        let mut lines = vec![match health.healthy {
            true => format!("healthy, {}", leader_text(health.leader)),
            false => format!("not healthy: {reason}"),
        }];
        lines.push(spares_text(&health));
        lines.extend(others.iter().map(|it| line(it, "alarm: ")));
        Ok(Outcome::Message {
            text: Some(lines.join("\n")),
            json: serde_json::to_value(&health).unwrap_or_default(),
            exit_code: match health.healthy {
                true => 0,
                false => EXIT_UNREACHABLE,
            },
        })
    }
}
