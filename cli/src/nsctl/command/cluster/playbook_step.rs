//! The hidden command `cluster playbook-step`, by which the playbook gets its plan and changes the members.
//!
//! The playbook is written by the `nsctl` that it calls, so what passes between the two is no format.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use hearth_cli::{Cluster, MemberStatus};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::nsctl::failure::Failure;
use crate::nsctl::health_status::{is_ready, poll};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Effect;
use crate::nsctl::setup::observe::views::{AdminClient, admin_session};
use crate::nsctl::setup::plan::apply::{Choices, plan};
use crate::nsctl::setup::spec::host::{failed, refused};

/// A step of the playbook of `cluster apply`; standard input tells which
#[derive(Debug, Args)]
pub(crate) struct PlaybookStep {
    dir: PathBuf,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Plan(Choices),
    /// Removes the members at these peer addresses, and waits for new voters to get their votes.
    Members {
        remove: Vec<String>,
        seconds: u64,
    },
    /// Prepares the stop of the node at a peer address, which is one of these that have failed.
    Withdraw(String, Vec<String>),
}

impl PlaybookStep {
    pub(crate) async fn run(&self) -> Result<Outcome, Failure> {
        let request = serde_json::from_reader(io::stdin().lock()).map_err(|error| {
            failed(
                format!("the playbook is not that of this nsctl: {error}"),
                "`nsctl cluster apply` writes it anew",
            )
        })?;
        // The playbook may have got a link.
        let out = self.dir.canonicalize()?;
        let json = match request {
            Request::Plan(choices) => plan(&out, &choices).await?,
            Request::Withdraw(addr, failed) => withdraw(&out, &addr, &failed).await?,
            Request::Members { remove, seconds } => {
                change_members(&out, &remove, Duration::from_secs(seconds)).await?
            }
        };
        Ok(Outcome::done("", json))
    }
}

/// Returns whether a new node that has failed its check may be stopped, and what it is in the cluster.
async fn withdraw(out: &Path, addr: &str, failed: &[String]) -> Result<Json, Failure> {
    let views = AdminClient::new(out)?.ask_until_known().await;
    let Some(view) = views.best() else {
        return Ok(json!({"stops": false, "text": "may be a member, because no voter answers"}));
    };
    let votes = |it: &&MemberStatus| it.voter || it.promotes_itself && is_ready(it);
    let has_failed = |it: &MemberStatus| it.peer_addr.iter().any(|addr| failed.contains(addr));
    let staying = view.voters().filter(|it| is_ready(it) && !has_failed(it));
    let is_spare = staying.count() * 2 > view.status.members.iter().filter(votes).count();
    let text = match view.at(addr).next() {
        None => "is not a member",
        Some(it) if is_spare || !votes(&it) => {
            "is a member. If it is not to return, take it out of cluster.toml"
        }
        Some(_) => {
            if let Err(failure) = change_members(out, &[addr.to_owned()], Duration::ZERO).await {
                let text = format!(
                    "is a member that the others need for a majority, and could not be removed: {}",
                    failure.line()
                );
                return Ok(json!({"stops": false, "text": text}));
            }
            "is no longer a member, because the others would have had no majority without it. It can join again only with an \
             empty data directory"
        }
    };
    Ok(json!({"stops": true, "text": text}))
}

async fn change_members(out: &Path, remove: &[String], timeout: Duration) -> Result<Json, Failure> {
    let (client, session) = (AdminClient::new(out)?, admin_session(out)?);
    let mut removed = Vec::new();
    // Returns true while a vote is due. If it does not come, the next gate or `verify` says why.
    let mut round = async || {
        let views = client.ask_until_known().await;
        let Some(view) = views.best() else {
            let errors = views.errors.join("; ");
            let reason = format!("no voter answers the administrator: {errors}");
            let hint = "run the command again when the cluster serves";
            return Err(refused(reason, hint));
        };
        // A node that has moved with its data has another address by now, and stays.
        for id in remove.iter().flat_map(|it| view.at(it)).map(|it| it.id) {
            if !removed.contains(&id) {
                let work = async |cluster: &mut Cluster<'_>| Ok(cluster.remove(id).await?);
                session.on_cluster(Effect::Writes, work).await?;
                removed.push(id);
            }
        }
        let is_due = |it: &MemberStatus| it.promotes_itself && !it.voter && it.reachable;
        Ok(view.status.members.iter().any(is_due))
    };
    let request = async |_| match round().await {
        Ok(true) => (Ok(true), timeout),
        last => (last, Duration::ZERO),
    };
    poll(request).await?;
    Ok(json!({"removed": removed}))
}
