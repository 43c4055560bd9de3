//! The `cluster health` command.

use clap::Args;
use hearth_cli::Cluster;

use super::cells::leader_text;
use crate::nsctl::exit_code::EXIT_UNREACHABLE;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::{Effect, Session};

const EXAMPLES: &str = "\
Examples:
  nsctl -n localhost cluster health || echo this node is unhealthy
  nsctl --endpoints a,b,c cluster health || echo the cluster is unhealthy

The exit code is 0 if the node can serve reads and writes, every voter answers it and is ready, all members have the same access rules, client TLS and keys, and there is \
no alarm. Learners that cannot serve are only listed. If the cluster is not healthy, or no node is reached, it is 5. With several endpoints, one healthy node is enough.

JSON: {\"healthy\": false, \"ready\": false, \"leader\": null, \"alarms\": [], \"reason\": \"...\", \
\"voters\": 3, \"voters_ready\": 1, \"may_fail\": 0}";

/// Check the cluster; the exit code is 0 if it is healthy
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Health {}

impl Health {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        // If a node is not healthy, its answer is kept and the next endpoint is asked.
        let mut ailing = None;
        let work = async |cluster: &mut Cluster<'_>| {
            let health = cluster.health().await?;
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
        let mut text = match health.healthy {
            true => format!("healthy, {}", leader_text(health.leader)),
            false => {
                // Each further alarm gets its own line below.
                let reason = health.reason.clone().unwrap_or("no reason given".into());
                let without = |rest: String, alarm| rest.replace(&format!("; {alarm}"), "");
                let reason = health.alarms.iter().fold(reason, without);
                format!("not healthy: {reason}")
            }
        };
        if let Some(spares) = spares_text(&health) {
            text.push_str(&format!("\n{spares}"));
        }
        let told = |alarm: &&String| !text.contains(alarm.as_str());
        let untold: Vec<_> = health.alarms.iter().filter(told).cloned().collect();
        for alarm in untold {
            text.push_str(&format!("\nalarm: {alarm}"));
        }
        Ok(Outcome::Message {
            text: Some(text),
            json: serde_json::to_value(&health).unwrap_or_default(),
            exit_code: match health.healthy {
                true => 0,
                false => EXIT_UNREACHABLE,
            },
        })
    }
}

/// Says how many more voters may fail. `None` if the node is of a version that does not tell.
fn spares_text(health: &hearth_cli::Health) -> Option<String> {
    let count = |key: &str| health.more.get(key)?.as_u64();
    let (voters, ready) = (count("voters")?, count("voters_ready")?);
    let outlook = match count("may_fail")? {
        _ if ready <= voters / 2 => "that is not a majority".to_owned(),
        0 => "none may fail".to_owned(),
        count => format!("{count} may fail"),
    };
    Some(format!("voters ready: {ready} of {voters}; {outlook}"))
}
