//! Members join and leave while the name server is in use.

use std::sync::Arc;
use std::time::Duration;

use hearth_cli::{MemberStatus, Role};
use hearth_jepsen_tests::client::{Client, Recorder};
use hearth_jepsen_tests::cluster::{Cluster, RECOVERY_TIMEOUT, Ran, summary, until};
use hearth_jepsen_tests::load::{Load, Pattern, failures};
use hearth_jepsen_tests::node::Settings;

use crate::support::{
    alone, assert_linearizable, figure, found, insist, lookup, patient, register,
};

/// Returns settings with which a busy machine causes no election: these tests say who leads, and try each change once.
fn steady() -> Settings {
    let mut settings = patient();
    settings
        .options
        .push("--election-timeout=5000-10000".into());
    settings
}

/// Waits until the status at node `asked` shows the member at `place` as `is_so` demands. Returns that member.
async fn wait_for(
    cluster: &Cluster,
    asked: u64,
    place: u64,
    what: &str,
    is_so: impl Fn(Option<&MemberStatus>) -> bool,
) -> Option<MemberStatus> {
    until(what, RECOVERY_TIMEOUT, || async {
        let status = cluster
            .status_at(asked)
            .await
            .map_err(|error| error.to_string())?;
        let member = cluster.member_at(&status, place);
        if is_so(member) {
            Ok(member.cloned())
        } else {
            Err(summary(&status))
        }
    })
    .await
    .unwrap()
}

async fn nsctl(cluster: &Cluster, node: u64, args: &[&str]) -> Ran {
    let mut all = vec!["--yes", "cluster"];
    all.extend(args);
    cluster.nsctl(node, &all).await.unwrap()
}

fn votes(member: Option<&MemberStatus>) -> bool {
    member.is_some_and(|member| member.voter && member.ready)
}

fn learns(member: Option<&MemberStatus>) -> bool {
    member.is_some_and(|member| !member.voter && member.role == Some(Role::Learner))
}

/// Runs `nsctl cluster`, which must succeed.
async fn administer(cluster: &Cluster, node: u64, args: &[&str]) -> Ran {
    let ran = nsctl(cluster, node, args).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    ran
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn members_are_added_promoted_and_removed_under_load() {
    let _alone = alone().await;
    let mut cluster = Cluster::found("members", 3, steady()).await.unwrap();
    let recorder = Arc::new(Recorder::default());
    let clients = (1..=3).map(|node| cluster.endpoints_from(node)).collect();
    let pattern = Pattern {
        names_per_client: 1_000_000,
        lookups: 1,
        rest: Duration::from_millis(10),
    };
    let load = Load::start(&recorder, clients, pattern);

    // A node joins by itself, and becomes a voter once it has caught up.
    cluster.join(4, None, false).await.unwrap();
    let four = wait_for(&cluster, 1, 4, "node 4 votes", votes).await;
    let four = four.unwrap().id;
    learner_is_promoted(&mut cluster, &recorder, four).await;

    // The leadership moves to the requested node.
    let leader = cluster.leader().await.unwrap();
    let next = leader % 3 + 1;
    administer(&cluster, leader, &["transfer-leader", &next.to_string()]).await;
    assert_eq!(cluster.leader().await.unwrap(), next);

    removed_node_stays_out(&mut cluster, four).await;

    // The leader can be removed too. Its clients continue at another node.
    let leader = cluster.leader().await.unwrap();
    let asked = leader % 3 + 1;
    administer(&cluster, asked, &["remove", &leader.to_string()]).await;
    let removed = cluster.node(leader);
    removed.wait_for_end(RECOVERY_TIMEOUT).await.unwrap();
    let status = cluster.wait_until_healthy(asked, RECOVERY_TIMEOUT).await;
    let status = status.unwrap();
    assert_eq!(status.members.len(), 3, "{status:?}");
    load.stop().await;
    let history = recorder.operations();
    // A call that is in progress at a node during its removal may end without an answer.
    let mut failed = failures(&history, 0, recorder.now());
    failed.retain(|operation| operation.node != leader);
    figure(format!(
        "members added, promoted, removed and leadership transferred under {} calls: {} failed at \
         nodes that stayed",
        history.len(),
        failed.len()
    ));
    assert!(failed.is_empty(), "{failed:#?}");
    assert_linearizable(&history);
    cluster.same_state(asked, RECOVERY_TIMEOUT).await.unwrap();
}

/// Adds node 5 as a learner under a node id that is assigned beforehand, and promotes it by hand. The id must be
/// above `last_id`.
async fn learner_is_promoted(cluster: &mut Cluster, recorder: &Arc<Recorder>, last_id: u64) {
    let ran = administer(cluster, 2, &["add"]).await;
    let number: u64 = ran
        .printed
        .split(|c: char| !c.is_ascii_digit())
        .find_map(|word| word.parse().ok())
        .unwrap_or_else(|| panic!("no number in {ran:?}"));
    assert!(number > last_id, "{number}");
    cluster.join(5, Some(number), true).await.unwrap();
    let five = wait_for(cluster, 1, 5, "node 5 learns", learns).await;
    assert_eq!(five.unwrap().id, number);
    let mut beside = Client::new(50, cluster.endpoints_from(5), recorder);
    insist(&mut beside, register("by.the.learner", "PYRO:o@h:1")).await;
    let told = beside.perform(lookup("by.the.learner")).await;
    assert!(found(&told).is_some());
    administer(cluster, 1, &["promote", &number.to_string()]).await;
    wait_for(cluster, 3, 5, "node 5 votes", votes).await;
}

/// Removes node 4. It must stop by itself, and be refused if it returns with its old data.
async fn removed_node_stays_out(cluster: &mut Cluster, id: u64) {
    administer(cluster, 1, &["remove", &id.to_string()]).await;
    let ended = cluster.node(4).wait_for_end(RECOVERY_TIMEOUT).await;
    figure(format!("a removed node ends by itself: {}", ended.unwrap()));
    wait_for(cluster, 1, 4, "node 4 is gone", |member| member.is_none()).await;
    cluster.node(4).start().unwrap();
    let refused = cluster.node(4).wait_until_it_serves(RECOVERY_TIMEOUT).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("removed"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_wiped_node_is_refused_under_its_old_number() {
    let _alone = alone().await;
    let mut cluster = Cluster::found("wiped", 3, steady()).await.unwrap();
    cluster
        .wait_until_healthy(1, RECOVERY_TIMEOUT)
        .await
        .unwrap();
    cluster.node(3).kill();
    cluster.node(3).wipe().unwrap();
    cluster.node(3).start().unwrap();
    let refused = cluster.node(3).wait_until_it_serves(RECOVERY_TIMEOUT).await;
    let refused = refused.unwrap_err().to_string();
    figure(format!(
        "a wiped founder is refused: {}",
        refused.lines().last().unwrap_or_default()
    ));
    // The node returns under a new id after the old one is removed.
    administer(&cluster, 1, &["remove", "3"]).await;
    cluster.join(4, None, false).await.unwrap();
    wait_for(&cluster, 1, 4, "node 4 votes", votes).await;
    cluster.same_state(1, RECOVERY_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_removal_that_would_cost_the_majority_is_refused() {
    let _alone = alone().await;
    let mut cluster = Cluster::found("unsafe removal", 3, steady()).await.unwrap();
    cluster
        .wait_until_healthy(1, RECOVERY_TIMEOUT)
        .await
        .unwrap();
    let leader = cluster.leader().await.unwrap();
    let (gone, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.node(gone).kill();
    // Of the two remaining voters both would be needed, and one of them is down.
    let ran = nsctl(&cluster, leader, &["remove", &other.to_string()]).await;
    assert_ne!(ran.code, Some(0), "{ran:?}");
    assert!(
        ran.errors.contains("refused") || ran.errors.contains("majority"),
        "{ran:?}"
    );
    let ran = nsctl(&cluster, leader, &["remove", "77"]).await;
    assert_ne!(ran.code, Some(0), "{ran:?}");
    let ran = nsctl(&cluster, leader, &["promote", &other.to_string()]).await;
    figure(format!(
        "promoting a voter: {:?} {}",
        ran.code,
        ran.errors.trim()
    ));
    administer(&cluster, leader, &["remove", &gone.to_string()]).await;
}
