//! What clients cost a cluster with many learners.

#![allow(clippy::unwrap_used)]

use hearth_wire::Value;

use crate::support::cluster::{Cluster, item, until};

fn with_learners() -> Cluster {
    let mut cluster = Cluster::found(1);
    for id in 2..=4 {
        cluster.join(id, &[]);
    }
    cluster
}

fn column(list: &Value, key: &str) -> Vec<Value> {
    let Value::List(items) = list else {
        panic!("{list:?}");
    };
    items.iter().map(|it| item(it, key).clone()).collect()
}

#[test]
fn a_learner_tells_the_first_members_and_their_addresses() {
    let cluster = with_learners();
    let first = cluster.ask(4, "members", vec![Value::Int(2)]).unwrap();
    assert_eq!(column(&first, "id"), [1, 2].map(Value::Int));
    let error = cluster.ask(4, "members", vec![Value::Int(0)]).unwrap_err();
    assert!(error.to_string().contains("invalid limit 0"), "{error}");
    let address = |id| Value::from(format!("127.0.0.1:{}", cluster.node(id).port()));
    let expected = [1, 2, 3, 4].map(address);
    until("all have answered", || {
        let (addresses, status) = (
            cluster.ask(4, "addresses", vec![]),
            cluster.ask(4, "status", vec![]),
        );
        column(&addresses.unwrap(), "ns_addr") == expected
            && column(item(&status.unwrap(), "members"), "ns_addr") == expected
    });
}

#[test]
#[ignore = "slow"]
fn the_standbys_of_all_learners_share_one_head_start() {
    let (cluster, mut round) = (with_learners(), 0);
    // On a machine that stalls, a head start may run out.
    until("only the first gets a lease", || {
        round += 1;
        let call = |id, method, args| {
            cluster
                .client(id)
                .call_object("Hearth.Registry", method, args, vec![])
                .unwrap()
        };
        let grant = |id| {
            call(
                id,
                "grant_lease",
                vec![Value::Int(600), format!("name.{round}").into()],
            )
        };
        let lease = grant(2);
        let is_alone = [3, 4, 1].map(grant).iter().all(|it| *it == Value::None);
        call(2, "revoke_lease", vec![lease]);
        is_alone && grant(3) != Value::None
    });
}
