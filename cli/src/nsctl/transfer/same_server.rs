//! Notices that the source of an import is its target. Without `-n`, the target is found by broadcast, and the old
//! server may be the one that answers.

use hearth_cli::{Cluster, Listing, NAME_SERVER, NameServer};

use crate::nsctl::exit_code::EXIT_USAGE;
use crate::nsctl::failure::Failure;

/// Returns the id of the cluster that a Hearth server belongs to.
pub(super) async fn cluster_id(server: &mut NameServer) -> Option<String> {
    let connection = server.connection().await.ok()?;
    Cluster::on(connection).status().await.ok()?.cluster_id
}

/// Checks that `target` does not hold the registry from which `listing` comes. Addresses do not tell: a server has
/// several, and a tunnel gives it more.
///
/// Pyro's servers have no id. One counts as the source if it gives itself the same URI and has the same entries, so
/// that the import would change nothing.
pub(super) async fn check(
    listing: &Listing,
    source_id: Option<&str>,
    target: &mut NameServer,
) -> Result<(), Failure> {
    let evidence = match (source_id, cluster_id(target).await) {
        (Some(source), Some(target)) if source == target => "both are in one Hearth cluster",
        (None, None) if has_same_entries(listing, target).await => {
            "both have the same URI and the same names"
        }
        _ => return Ok(()),
    };
    Err(Failure::Explained {
        reason: format!(
            "the source is the target itself, {}: {evidence}",
            target.address()
        ),
        hint: "name the new server with -n HOST and -p PORT".into(),
        exit_code: EXIT_USAGE,
    })
}

/// The entries include that of the server itself, with its URI.
async fn has_same_entries(listing: &Listing, target: &mut NameServer) -> bool {
    listing.contains_key(NAME_SERVER)
        && target
            .count()
            .await
            .is_ok_and(|count| count == listing.len() as u64)
        && target.list_all().await.is_ok_and(|other| other == *listing)
}
