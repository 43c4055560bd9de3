//! Puts the latest rules of the registry in force, when a client first gains by them and all members know them.
//!
//! From then on a node of an earlier release cannot apply the log. So nothing is done at a start, where an operator may
//! still want to go back.

use std::time::{Duration, Instant};

use hearth_storage::{Command, RULES};
use tokio::sync::Mutex;

use super::messages::Request;
use crate::service::Service;

/// Time for the members to answer, and for the command that changes the rules.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Minimum interval between two attempts, because each makes clients wait.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(10);

/// The time of the last attempt. It is locked during one.
#[derive(Debug, Default)]
pub(in crate::service) struct RulesAttempt(Mutex<Option<Instant>>);

impl Service {
    /// Returns true if the latest rules are in force, after it has tried to bring that about.
    pub(in crate::service) async fn use_latest_rules(&self) -> bool {
        let are_in_force = || self.replica.rules().is_ok_and(|rules| rules >= RULES);
        if are_in_force() {
            return true;
        }
        let mut last = self.rules_attempt.0.lock().await;
        if are_in_force() || last.is_some_and(|at| at.elapsed() < ATTEMPT_INTERVAL) {
            return are_in_force();
        }
        *last = Some(Instant::now());
        let known: Vec<(_, u32)> = self.ask_each(|_| true, &Request::Rules, ASK_TIMEOUT).await;
        let knows = |id| {
            known
                .iter()
                .any(|(member, rules)| member.id == id && *rules >= RULES)
        };
        if self
            .replica
            .members()
            .is_ok_and(|all| all.iter().all(|it| knows(it.id)))
        {
            let (command, deadline) = (
                Command::UseRules { rules: RULES },
                Instant::now() + WRITE_TIMEOUT,
            );
            if self.replica.write(command, deadline).await.is_ok() {
                tracing::info!(target: "hearth_node::notice",
                    "registry rules {RULES} are now in force; release 0.8.0 can no longer open this registry"
                );
            }
        }
        are_in_force()
    }
}
