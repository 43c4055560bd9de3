//! Changes the members of the running cluster for the playbook: removes those that have left, and withdraws new ones that have failed.

use std::path::Path;
use std::time::Duration;

use hearth_cli::{Cluster, MemberStatus};

use super::contract::{MembersRequest, MembersResponse, WithdrawRequest, WithdrawResponse};
use crate::nsctl::failure::{Failure, refused};
use crate::nsctl::health_status::poll;
use crate::nsctl::session::{Effect, Session};
use crate::nsctl::setup::observe::founder::withholds_votes;
use crate::nsctl::setup::observe::views::{AdminClient, admin_session};
use crate::nsctl::setup::plan::gates::{Withdrawal, withdrawal};

/// Removes members, and waits until the new voters have their votes.
///
/// A vote that does not come in time is no error here. The next gate, or `verify`, says why it is missing.
pub(crate) async fn change_members(
    root: &Path,
    request: &MembersRequest,
) -> Result<MembersResponse, Failure> {
    let client = AdminClient::new(root)?;
    let session = admin_session(root)?;
    let mut removed = Vec::new();
    let round = async |_| {
        let result = remove_members(&client, &session, &request.remove, &mut removed).await;
        let timeout = match result {
            Ok(Votes::Pending) => Duration::from_secs(request.seconds),
            Ok(Votes::Complete) | Err(_) => Duration::ZERO,
        };
        (result, timeout)
    };
    poll(round).await?;
    Ok(MembersResponse { removed })
}

/// Makes it safe to stop a new node that has failed its check, and says what that node is in the cluster.
pub(crate) async fn withdraw(
    root: &Path,
    request: &WithdrawRequest,
) -> Result<WithdrawResponse, Failure> {
    let may_stop = |text: &str| WithdrawResponse {
        stops: true,
        text: text.to_owned(),
    };
    let must_run = |text: String| WithdrawResponse { stops: false, text };

    let views = AdminClient::new(root)?.ask_until_settled().await;
    let Some(view) = views.best() else {
        return Ok(must_run("may be a member, because no voter answers".into()));
    };
    let response = match withdrawal(view, &request.peer_addr, &request.failed_addrs) {
        Withdrawal::NotMember => may_stop("is not a member"),
        Withdrawal::StaysMember => {
            may_stop("is a member. If it is not to return, take it out of cluster.toml")
        }
        Withdrawal::RemoveFirst => {
            let removal = MembersRequest {
                remove: vec![request.peer_addr.clone()],
                seconds: 0,
            };
            match change_members(root, &removal).await {
                Ok(_) => may_stop(
                    "is no longer a member, because the others would have had no majority without it. It can join again only \
                     with an empty data directory",
                ),
                Err(failure) => must_run(format!(
                    "is a member that the others need for a majority, and could not be removed: {}",
                    failure.line()
                )),
            }
        }
    };
    Ok(response)
}

/// Whether a new voter that answers is still waiting for a vote that it can get.
enum Votes {
    Pending,
    Complete,
}

/// Removes the members at `peer_addrs`, and adds their ids to `removed`. It skips those that an earlier round has removed.
async fn remove_members(
    client: &AdminClient,
    session: &Session,
    peer_addrs: &[String],
    removed: &mut Vec<u64>,
) -> Result<Votes, Failure> {
    let views = client.ask_until_settled().await;
    let Some(view) = views.best() else {
        return Err(refused(
            format!("no voter answers the administrator: {}", views.error_text()),
            "run the command again when the cluster serves",
        ));
    };
    // Look each member up by its address now, and not by an id from the plan. A node that has moved with its data then stays.
    for member in peer_addrs.iter().flat_map(|addr| view.members_at(addr)) {
        let id = member.id;
        if !removed.contains(&id) {
            let remove = async |cluster: &mut Cluster<'_>| Ok(cluster.remove(id).await?);
            session.on_cluster(Effect::Writes, remove).await?;
            removed.push(id);
        }
    }
    let awaits_vote =
        |member: &MemberStatus| member.promotes_itself && !member.voter && member.reachable;
    let members = &view.status.members;
    let needs_restart = members.iter().any(|it| withholds_votes(&view.status, it));
    if members.iter().any(awaits_vote) && !needs_restart {
        Ok(Votes::Pending)
    } else {
        Ok(Votes::Complete)
    }
}
