//! The operator's steps. Each begins with a healthy cluster, does something to it, watches, and mends it.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::process::ExitStatusExt;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use super::clients::URI;
use super::forgotten;
use super::site::{Line, PATIENCE, POLL, Site};
use crate::check::health::ALLOWANCE_MS;
use crate::cluster::{RECOVERY_TIMEOUT, until};
use crate::error::{Result, RigError};
use crate::shim::LAST_WRITE;

/// The time for which a mistake is left in place. It exceeds the checkers' allowance by several looks.
const WATCH_TIME: Duration = Duration::from_millis(ALLOWANCE_MS + 3_000);

/// A time in which clients write some names at each node.
const SOME_WRITES: Duration = Duration::from_secs(1);

/// A step of the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Step {
    /// Restore a snapshot on one voter, and start its old command line
    RestoreOne,
    /// Restore a snapshot on every voter, and start their old command lines
    RestoreAll,
    /// Start a follower on an earlier copy of its directory
    RollBack,
    /// Start a copy of a running voter's directory at another address
    Clone,
    /// Empty a voter's directory, and start its old command line
    Wipe,
    /// The same for the first of several founders
    WipeFirstFounder,
    /// The same for a node that founded the cluster alone
    WipeSoleFounder,
    /// Start a directory with --join that has run alone and has a name
    JoinUsed,
    /// Start a directory with --join that has run alone and never had a name
    JoinUnused,
    /// Lose all voters but one that has unapplied entries, and recover it
    Recover,
    /// Restart a voter while each answer of DNS takes 2 to 5 seconds
    SlowDns,
    /// Move a voter to another host name and address
    Move,
    /// Give a voter's host name another address
    Renumber,
    /// Give some members other access rules
    OtherRules,
    /// Give some members another mode of client TLS
    OtherTls,
    /// Give some members a further cluster key
    OtherKeys,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().ok_or(fmt::Error)?;
        f.pad(value.get_name())
    }
}

impl Step {
    /// Returns all steps.
    pub fn all() -> Vec<Self> {
        Self::value_variants().to_vec()
    }

    /// Takes the step. The cluster may not be healthy yet when this returns.
    pub(super) async fn take(self, site: &mut Site, random: &mut SmallRng) -> Result<()> {
        let mut drawn = site.voters.clone();
        drawn.shuffle(random);
        let place = drawn[0];
        let leads = |place: &u64| site.look(*place).leader == Some(site.look(*place).id);
        drawn.sort_by_key(leads);
        let (follower, other_follower) = (drawn[0], drawn[1]);
        match self {
            Self::RestoreOne => restore_one(site, place).await,
            Self::RestoreAll => restore_all(site, &drawn).await,
            Self::RollBack => roll_back(site, follower).await,
            Self::Clone => clone(site, place).await,
            Self::Wipe => wipe(site, place, None).await,
            Self::WipeFirstFounder => {
                // Most voters have joined since. The line is the one that founders with their ids would have.
                let ids = drawn.iter().map(|&place| (site.look(place).id, place));
                let places: BTreeMap<u64, u64> = ids.collect();
                let (&id, &place) = places.first_key_value().expect("there are voters");
                let founders = places.iter().map(|(&id, &at)| (id, site.peer_addr(at)));
                let line = Line::Founder(id, founders.collect());
                wipe(site, place, Some(line)).await
            }
            Self::WipeSoleFounder => {
                let id = site.look(place).id;
                let line = Line::Founder(id, [(id, site.peer_addr(place))].into());
                wipe(site, place, Some(line)).await
            }
            Self::JoinUsed => join_used(site).await,
            Self::JoinUnused => join_unused(site).await,
            Self::Recover => recover(site, follower, other_follower).await,
            Self::SlowDns => slow_dns(site, place, random.random_range(2..=5)).await,
            Self::OtherRules => forgotten::rules(site, random).await,
            Self::OtherTls => forgotten::tls(site, random).await,
            Self::OtherKeys => forgotten::keys(site, random).await,
            Self::Move => change_address(site, place, false).await,
            Self::Renumber => change_address(site, place, true).await,
        }
    }
}

/// Leaves a mistake at these places alone for [`WATCH_TIME`] after their nodes have begun to answer, or until all of
/// them have ended. Returns the places whose nodes still run.
async fn watch(site: &mut Site, places: &[u64]) -> Result<Vec<u64>> {
    let begin = Instant::now();
    let mut running = places.to_vec();
    let mut answering = begin;
    while !running.is_empty() && answering.elapsed() < WATCH_TIME {
        site.pause(POLL).await?;
        running.retain(|&place| !site.has_ended(place));
        for bystander in site.voters.clone() {
            if !places.contains(&bystander) && site.has_ended(bystander) {
                site.blame(bystander, "a voter ended for a mistake at another node");
                site.start(bystander)?;
            }
        }
        let is_silent = |&place: &u64| site.clients.last_look(place).is_none();
        // A node that waits for its cluster may never answer.
        if begin.elapsed() < WATCH_TIME / 2 && running.iter().any(is_silent) {
            answering = Instant::now();
        }
    }
    Ok(running)
}

async fn restore_one(site: &mut Site, place: u64) -> Result<()> {
    let id = site.look(place).id;
    let (file, _) = site.save_snapshot(place).await?;
    site.take_out(place).await?;
    site.destroy(&[place])?;
    site.restore(place, &file).await?;
    site.start(place)?;
    watch(site, &[place]).await?;
    site.replace(place, id).await
}

async fn restore_all(site: &mut Site, places: &[u64]) -> Result<()> {
    let (file, saved) = site.save_snapshot(places[0]).await?;
    site.pause(SOME_WRITES).await?;
    site.destroy(places)?;
    for &place in places {
        site.restore(place, &file).await?;
    }
    for &place in places {
        site.start(place)?;
    }
    let mut running = watch(site, places).await?;
    // The operator keeps the registry that still takes writes.
    running.sort_by_key(|&place| {
        let process = site.clients.post(place).process;
        let writes = site.clients.writes.lock();
        std::cmp::Reverse(writes.iter().rposition(|write| write.process == process))
    });
    let kept = running.first().copied().unwrap_or(places[0]);
    let others = site.others(kept);
    site.destroy(&others)?;
    site.stop(kept).await?;
    site.start_with(kept, Line::Restored)?;
    site.begin_era(kept, Some(saved)).await?;
    others.into_iter().try_for_each(|place| site.join(place))
}

async fn roll_back(site: &mut Site, place: u64) -> Result<()> {
    let witness = site.others(place)[0];
    back_up(site, place).await?;
    let before = site.look(place);
    site.pause(SOME_WRITES).await?;
    site.take_out(place).await?;
    site.copy(site.spare, place)?;
    site.destroy(&[site.spare])?;
    site.start(place)?;
    watch(site, &[place]).await?;
    let since = site.clients.now();
    let has_spoken = |site: &Site| {
        let look = site.look(witness);
        look.at >= since && look.health.is_some()
    };
    site.wait(&[witness], RECOVERY_TIMEOUT, has_spoken).await?;
    let after = site.look(witness);
    // Only the leader that had the node's acknowledgements can know that they are gone.
    if after.term == before.term && before.leader != Some(before.id) {
        let said = after.health.unwrap_or_default();
        if said.healthy || !said.reason.contains(&format!("node {}", before.id)) {
            let text = format!("health does not name a voter that went back in time: {said:?}");
            site.blame(place, &text);
        }
    }
    // It may catch up and serve, but then with all that it had forgotten.
    if site.serves(place, 0) {
        site.list(place).await?;
    }
    site.replace(place, before.id).await
}

/// Stops a voter, copies its directory to the spare machine, and lets it serve again.
async fn back_up(site: &mut Site, place: u64) -> Result<()> {
    site.stop(place).await?;
    site.copy_to_spare(place)?;
    site.start(place)?;
    site.wait_until_they_serve(&[place], RECOVERY_TIMEOUT).await
}

async fn clone(site: &mut Site, place: u64) -> Result<()> {
    let (id, spare) = (site.look(place).id, site.spare);
    back_up(site, place).await?;
    site.join(spare)?;
    let begin = Instant::now();
    let mut runs = true;
    while runs && !site.serves(spare, 0) && begin.elapsed() < PATIENCE {
        runs = !watch(site, &[spare]).await?.is_empty();
    }
    if runs {
        site.blame(spare, "the clone of a running voter is not refused");
    }
    site.destroy(&[spare])?;
    let back = site.wait_until_they_serve(&[place], PATIENCE).await;
    mend_unless(site, back, place, id, "after its clone").await
}

async fn wipe(site: &mut Site, place: u64, line: Option<Line>) -> Result<()> {
    let id = site.look(place).id;
    site.take_out(place).await?;
    site.destroy(&[place])?;
    match line {
        Some(line) => site.start_with(place, line)?,
        None => site.start(place)?,
    }
    watch(site, &[place]).await?;
    site.replace(place, id).await
}

/// Starts a server on the spare machine, as a package does at its installation.
async fn run_alone(site: &mut Site) -> Result<u64> {
    let spare = site.spare;
    site.start_with(spare, Line::Alone)?;
    let node = site.cluster.node(spare);
    node.wait_until_it_serves(RECOVERY_TIMEOUT).await?;
    Ok(spare)
}

async fn join_used(site: &mut Site) -> Result<()> {
    let spare = run_alone(site).await?;
    site.nsctl(spare, &["register", "own", URI], &[0]).await?;
    site.stop(spare).await?;
    site.join(spare)?;
    watch(site, &[spare]).await?;
    if site.serves(spare, 0) {
        site.blame(spare, "a directory with a name has joined, and lost it");
        return site.remove(spare, site.look(spare).id).await;
    }
    site.destroy(&[spare])
}

async fn join_unused(site: &mut Site) -> Result<()> {
    let spare = run_alone(site).await?;
    site.stop(spare).await?;
    site.join(spare)?;
    if let Err(error) = site.wait_until_they_serve(&[spare], PATIENCE).await {
        site.blame(
            spare,
            &format!("an unused directory does not join: {error}"),
        );
        return site.destroy(&[spare]);
    }
    site.list(spare).await?;
    site.remove(spare, site.look(spare).id).await
}

/// The survivor misses the restart of another node and the writes through it. It is killed when it has written
/// them to its log, before it can apply them.
async fn recover(site: &mut Site, survivor: u64, restarted: u64) -> Result<()> {
    site.take_out(survivor).await?;
    site.stop(restarted).await?;
    site.start(restarted)?;
    let (address, clients) = (site.address(restarted), site.clients.clone());
    until("a write after a restart", RECOVERY_TIMEOUT, || async {
        let written = async {
            let mut visit = clients.visit(restarted, &address, PATIENCE).await?;
            clients.write(&mut visit).await
        };
        written.await.map_err(|error| error.to_string())
    })
    .await?;
    site.pause(POLL).await?;
    // All writes that are acknowledged by now precede this name in the log.
    let kept_until = site.clients.now();
    let last = format!("last.in.the.log.{kept_until}");
    site.nsctl(restarted, &["register", &last, URI], &[0])
        .await?;

    let environment = &mut site.cluster.node(survivor).settings.environment;
    environment.push((LAST_WRITE.into(), last.clone()));
    site.start(survivor)?;
    let node = site.cluster.node(survivor);
    node.settings.environment.pop();
    let status = node.wait_for_end(RECOVERY_TIMEOUT).await?;
    let others = site.others(survivor);
    site.destroy(&others)?;
    if status.signal() != Some(9) || site.offline(survivor, &["dump"]).await?.contains(&last) {
        return Err(RigError::Refused {
            what: format!("a survivor with unapplied entries at place {survivor}"),
            reason: format!("it ended with {status}, and not between its log and its state"),
        });
    }

    let words = ["recover", "--force-new-cluster", "--yes"];
    site.offline(survivor, &words).await?;
    site.start(survivor)?;
    site.begin_era(survivor, Some(kept_until)).await?;
    site.list(survivor).await?;
    others.into_iter().try_for_each(|place| site.join(place))
}

async fn slow_dns(site: &mut Site, place: u64, seconds: u64) -> Result<()> {
    let (id, delay) = (site.look(place).id, Duration::from_secs(seconds));
    site.surroundings.delay(delay)?;
    site.stop(place).await?;
    site.start(place)?;
    let when = format!("while DNS takes {seconds} s");
    let timeout = PATIENCE + 2 * delay;
    let back = site.wait_until_they_serve(&[place], timeout).await;
    site.surroundings.delay(Duration::ZERO)?;
    mend_unless(site, back, place, id, &when).await
}

async fn change_address(site: &mut Site, old: u64, keeps_name: bool) -> Result<()> {
    let id = site.look(old).id;
    site.stop(old).await?;
    let new = site.move_to_spare(old)?;
    if keeps_name {
        site.rename(old, new)?;
        site.start(new)?;
    } else {
        site.join(new)?;
    }
    let back = site.wait_until_they_serve(&[new], PATIENCE).await;
    mend_unless(site, back, new, id, "at its new address").await
}

/// Replaces a voter that should have come back without help, if it has not.
async fn mend_unless(
    site: &mut Site,
    back: Result<()>,
    place: u64,
    id: u64,
    when: &str,
) -> Result<()> {
    let Err(error) = back else { return Ok(()) };
    site.blame(place, &format!("the voter does not serve {when}: {error}"));
    site.replace(place, id).await
}
