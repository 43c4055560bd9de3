//! Clients that only observe: they repeat a read at each node, and testify to [steady time](crate::check::steady).

use std::sync::Arc;
use std::time::Duration;

use hearth_cli::{ClientError, Cluster};

use super::{Stage, Work};
use crate::check::steady::{PULSE, TERM};
use crate::client::{Client, NO_ADDRESS, barrier, plain};
use crate::history::{Action, Answer};

/// The number of the first observer, above those of all other clients.
const FIRST: u32 = 500;

/// The pause between two operations of an observer.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The longest time that the pulse waits for a node. Steady time goes on at another one.
const PULSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the observers of a workload.
pub(super) fn all(stage: &Arc<Stage>, workload: &str, read: &Action) -> Vec<Work> {
    let name = format!("{workload}{PULSE}");
    let pulse = Action::Register {
        name,
        entry: plain(NO_ADDRESS),
        safe: false,
    };
    let hasty = |number| stage.client(number).with_timeout(PULSE_TIMEOUT);
    let mut all = vec![
        repeat(hasty(FIRST), pulse, Arc::clone(stage)),
        ask_for_terms(stage.client(FIRST + 1), Arc::clone(stage)),
    ];
    for (number, node) in (FIRST + 2..).zip(&stage.endpoints) {
        let client = stage.client_of(number, std::slice::from_ref(node));
        all.push(repeat(client, read.clone(), Arc::clone(stage)));
    }
    all
}

fn repeat(mut client: Client, action: Action, stage: Arc<Stage>) -> Work {
    Box::pin(async move {
        while !stage.is_over() {
            if client.perform(action.clone()).await.answer().is_none() {
                client.move_on();
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    })
}

fn ask_for_terms(mut client: Client, stage: Arc<Stage>) -> Work {
    Box::pin(async move {
        while !stage.is_over() {
            let call = stage.recorder.now();
            let term = term(&mut client).await;
            let told = client.record(call, Action::other(TERM, ""), term);
            if told.answer().is_none() {
                client.move_on();
            }
            tokio::time::sleep(3 * PAUSE).await;
        }
        Ok(())
    })
}

async fn term(client: &mut Client) -> Result<Answer, ClientError> {
    let connection = client.connection().await?;
    // After a linearizable read, the node knows of every term that had a leader before it.
    barrier(connection).await?;
    let status = Cluster::on(connection).status().await?;
    let term = status.leader.map(|_| status.term.to_string());
    Ok(Answer::Text(term.unwrap_or_else(|| "no leader".into())))
}
