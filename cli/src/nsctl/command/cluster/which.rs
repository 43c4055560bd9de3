//! The argument that names a member: by its node id, or by its address.

use hearth_cli::{Cluster, Member};

use crate::nsctl::failure::Failure;
use crate::nsctl::session::{Effect, Session};

/// Returns the node id that `node` stands for: a node id, or the `HOST` or `HOST:PORT` of a member's peer address.
pub(super) async fn node_id(session: &Session, node: &str) -> Result<u64, Failure> {
    if let Ok(id) = node.parse() {
        return Ok(id);
    }
    let work = async |cluster: &mut Cluster<'_>| Ok(cluster.members().await?);
    let members = session.on_cluster(Effect::Reads, work).await?;
    find(&members, node).map_err(Failure::NoSingleMember)
}

fn find(members: &[Member], node: &str) -> Result<u64, String> {
    let addr = |member: &Member| member.peer_addr.clone().unwrap_or_default();
    let is_meant = |member: &&Member| {
        let addr = addr(member);
        let host = addr.rsplit_once(':').map_or("", |(host, _)| host);
        let names = [addr.as_str(), host, host.trim_matches(['[', ']'])];
        !node.is_empty() && names.iter().any(|name| name.eq_ignore_ascii_case(node))
    };
    let problem = match members.iter().filter(is_meant).collect::<Vec<_>>()[..] {
        [member] => return Ok(member.id),
        [] => "no member has",
        _ => "several members have",
    };
    let all = members
        .iter()
        .map(|it| format!("{} at {}", it.id, addr(it)));
    Err(format!(
        "{problem} the address {node:?}; give one of these node ids: {}",
        all.collect::<Vec<_>>().join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_must_fit_exactly_one_member() {
        let member = |(id, addr): (u64, &str)| Member {
            id,
            peer_addr: Some(addr.to_owned()),
            voter: true,
            promotes_itself: false,
            more: Default::default(),
        };
        let members = [
            (1, "alpha:1"),
            (2, "alpha:2"),
            (3, "gamma:1"),
            (4, "[::1]:1"),
        ]
        .map(member);
        for (node, id) in [("Gamma", 3), ("alpha:2", 2), ("::1", 4)] {
            assert_eq!(find(&members, node), Ok(id));
        }
        for (node, start) in [
            ("alpha", "several"),
            ("gam", "no member"),
            ("", "no member"),
        ] {
            let error = find(&members, node).unwrap_err();
            assert!(
                error.starts_with(start) && error.contains("3 at gamma:1"),
                "{error}"
            );
        }
    }
}
