//! The workload `leases`: holders grant, use, renew and revoke leases, or leave them to expire, while observers
//! list the leased names at every node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_cli::{ClientError, Registry};
use rand::RngExt;
use rand::rngs::SmallRng;

use super::{FINAL_READ_TIMEOUT, Stage, Work, Workload, at_once, judged, list_of, observers};
use crate::artifacts::{CheckerVerdict, FaultLine};
use crate::check::leases::{self, ATTACH, GRANT, RENEW, REVOKE};
use crate::check::steady::PULSE;
use crate::client::{Client, NO_ADDRESS};
use crate::error::{Result, RigError};
use crate::history::{Action, Answer, Operation};

/// The workload.
#[derive(Debug)]
pub struct Leases;

/// The name of the workload.
pub const NAME: &str = "leases";

impl Workload for Leases {
    fn name(&self) -> &'static str {
        NAME
    }

    fn about(&self) -> &'static str {
        "leases are granted, renewed, revoked and left to expire; none expires early, none late while a leader \
         stands, and its names go in one step"
    }

    fn work(&self, stage: Arc<Stage>) -> Work {
        let mut all = observers::all(&stage, NAME, &list_of(NAME));
        let holder = |number| -> Work { Box::pin(hold(number, Arc::clone(&stage))) };
        all.extend((0..stage.clients).map(holder));
        Box::pin(at_once(all.into_iter()))
    }

    /// Waits until the last leases, which have been through the restarts of all nodes, have expired.
    fn final_reads(&self, stage: Arc<Stage>) -> Work {
        Box::pin(async move {
            let (mut client, begin) = (stage.client(stage.clients), Instant::now());
            loop {
                let list = client.perform(list_of(NAME)).await;
                if let Some(Answer::Entries(entries)) = list.answer()
                    && entries.keys().all(|name| name.ends_with(PULSE))
                {
                    return Ok(());
                }
                if begin.elapsed() > FINAL_READ_TIMEOUT {
                    return Err(RigError::Timeout {
                        what: "the expiry of the last leases".into(),
                        timeout: FINAL_READ_TIMEOUT,
                        seen: format!("{:?}", list.outcome),
                    });
                }
                tokio::time::sleep(observers::PAUSE).await;
            }
        })
    }

    fn check(&self, history: &[Operation]) -> Vec<CheckerVerdict> {
        self.check_under(history, &[])
    }

    fn check_under(&self, history: &[Operation], faults: &[FaultLine]) -> Vec<CheckerVerdict> {
        let (verdict, found) = leases::check(history, faults);
        vec![judged(
            "leases end on time",
            NAME,
            verdict,
            found.to_string(),
        )]
    }
}

async fn hold(number: u32, stage: Arc<Stage>) -> Result<()> {
    let (mut client, mut random) = (stage.client(number), stage.random(number));
    for count in 0_u64.. {
        if stage.is_over() {
            break;
        }
        let prefix = format!("{NAME}.{number}-{count}.");
        live(&prefix, &mut client, &stage, &mut random).await;
        tokio::time::sleep(3 * observers::PAUSE).await;
    }
    Ok(())
}

/// Uses one lease, until the holder leaves it or learns that it has ended.
async fn live(prefix: &str, client: &mut Client, stage: &Stage, random: &mut SmallRng) {
    let millis = random.random_range(2_000..4_000);
    let (duration, call) = (Duration::from_millis(millis), stage.recorder.now());
    let id = async {
        Registry::on(client.connection().await?)
            .grant_lease(duration)
            .await
    }
    .await;
    let grant = Action::other(GRANT, format!("{prefix} {millis}"));
    let grant = client.record(call, grant, id.map(Answer::Text));
    let Some(Answer::Text(id)) = grant.answer() else {
        return client.move_on();
    };
    let names = (0..random.random_range(1..=4)).map(|at| (ATTACH, format!("{prefix}{at}")));
    let mut steps: Vec<(&str, String)> = names.collect();
    steps.extend((0..random.random_range(0..=3)).map(|_| (RENEW, prefix.to_owned())));
    steps.extend(
        random
            .random_ratio(1, 4)
            .then(|| (REVOKE, prefix.to_owned())),
    );
    for (kind, text) in steps {
        if kind != ATTACH {
            // One step in five races with the expiry.
            let parts = if random.random_ratio(1, 5) {
                0.95..1.1
            } else {
                0.1..0.6
            };
            tokio::time::sleep(duration.mul_f64(random.random_range(parts))).await;
        }
        if stage.is_over() {
            return;
        }
        stage.wander(client, random);
        let call = stage.recorder.now();
        let answer = ask(client, kind, &text, id).await;
        let told = client.record(call, Action::other(kind, text), answer);
        if told.answer() == Some(&Answer::UnknownLease) {
            return;
        }
    }
}

async fn ask(
    client: &mut Client,
    kind: &str,
    name: &str,
    id: &str,
) -> std::result::Result<Answer, ClientError> {
    let mut registry = Registry::on(client.connection().await?);
    match kind {
        ATTACH => {
            let record = registry.register(name, NO_ADDRESS, &[], Some(id), None);
            record.await.map(|_| Answer::Done)
        }
        RENEW => registry.renew_lease(id).await.map(|_| Answer::Done),
        _ => registry.revoke_lease(id).await.map(Answer::Removed),
    }
}
