//! Notices that the source of an import is its target. Without `-n`, the target is found by broadcast, and the old
//! server may be the one that answers.

use hearth_cli::{Cluster, ClusterStatus, Filter, Listing, NAME_SERVER, NameServer};

use crate::nsctl::failure::{Failure, invalid};

/// Returns the status of a Hearth server.
pub(super) async fn status(server: &mut NameServer) -> Option<ClusterStatus> {
    let connection = server.connection().await.ok()?;
    Cluster::on(connection).status().await.ok()
}

/// Checks that `target` does not hold the registry from which `listing` comes. The addresses that the user gave do not
/// tell: a server has several, and a tunnel gives it more.
///
/// Pyro's servers have no id. One counts as the source if it gives itself the same URI and has the same entries, so
/// that the import would change nothing.
pub(super) async fn check(
    listing: &Listing,
    source: Option<&ClusterStatus>,
    target: &mut NameServer,
) -> Result<(), Failure> {
    let evidence = match (source, status(target).await) {
        (Some(source), Some(other))
            if source.cluster_id.is_some() && source.cluster_id == other.cluster_id =>
        {
            // A server on a copy of a data directory has the same ids, but another URI.
            if source.answered_by == other.answered_by && !has_same_uri(listing, target).await {
                return Ok(());
            }
            "both are in one Hearth cluster"
        }
        (None, None)
            if has_same_uri(listing, target).await && has_same_entries(listing, target).await =>
        {
            "both have the same URI and the same names"
        }
        _ => return Ok(()),
    };
    Err(invalid(
        format!(
            "the source is the target itself, {}: {evidence}",
            target.address()
        ),
        "name the new server with -n HOST and -p PORT",
    ))
}

async fn has_same_uri(listing: &Listing, target: &mut NameServer) -> bool {
    let own = target.list(Filter::Prefix(NAME_SERVER)).await;
    // The tags of this entry depend on the protocol.
    let uri_in = |listing: &Listing| listing.get(NAME_SERVER).map(|entry| entry.uri.clone());
    own.is_ok_and(|own| uri_in(&own) == uri_in(listing))
}

async fn has_same_entries(listing: &Listing, target: &mut NameServer) -> bool {
    let all = target.list_all().await;
    all.is_ok_and(|all| all == *listing)
}
