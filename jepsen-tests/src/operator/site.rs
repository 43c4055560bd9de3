//! The machines that the operator looks after, and the documented procedures on them.
//!
//! The voters and one spare machine have the first places, and a learner in memory has the last one. Nodes know
//! each other by names, which the resolver of the run translates.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_cli::Address;
use tokio::time::sleep;

use super::clients::{Clients, Post};
use crate::check::health::{Look, Millis};
use crate::check::kept::{Era, Listed};
use crate::cluster::{Cluster, RECOVERY_TIMEOUT, options, until};
use crate::error::{Result, RigError};
use crate::net::Net;
use crate::node::{self, Settings};
use crate::programs;
use crate::run::Run;
use crate::shim::Surroundings;
use crate::swarm::Swarm;

/// The interval at which the operator looks at what the clients have seen.
pub(super) const POLL: Duration = Duration::from_millis(100);

/// Limit on the time in which a node does what Hearth promises without the operator.
pub(super) const PATIENCE: Duration = hearth_test_support::PATIENCE;

/// The part of a command line that says where a node belongs.
#[derive(Debug, Clone)]
pub(super) enum Line {
    /// No option of a cluster.
    Alone,
    /// `--peer-addr` only, as after a restore.
    Restored,
    /// `--node-id` and `--initial-cluster`.
    Founder(u64, BTreeMap<u64, String>),
    /// `--join`.
    Join(Vec<String>),
}

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) clients: Arc<Clients>,
    pub(super) surroundings: Surroundings,
    pub(super) net: Arc<Net>,
    /// The places of the voters.
    pub(super) voters: Vec<u64>,
    pub(super) spare: u64,
    pub(super) learner: u64,
    /// Options that the next process at a place gets after all others.
    pub(super) extras: BTreeMap<u64, Vec<String>>,
    learner_started: Instant,
    names: BTreeMap<u64, String>,
    lines: BTreeMap<u64, Line>,
    process_count: u64,
    /// The clusters that were the registry so far.
    pub(super) eras: Vec<Era>,
    pub(super) lists: Vec<Listed>,
    /// The promises that the operator saw broken.
    pub(super) broken: Vec<(Millis, String)>,
    /// Everything that the operator did.
    pub(super) journal: Vec<(Millis, String)>,
}

impl Site {
    /// Builds the machines. No node runs yet.
    pub(super) fn build(voter_count: u64, mut settings: Settings, swarm: Swarm) -> Result<Self> {
        let run = Run::begin("operator")?;
        let (spare, learner) = (voter_count + 1, voter_count + 2);
        let net = Net::build(&run, learner)?;
        let surroundings = Surroundings::compile(run.folder())?;
        settings.environment.extend(surroundings.environment());
        settings.imitate_cores(&run)?;
        let host = |place| format!("host-{place}.test");
        swarm.apply(&mut settings, &run, (1..=learner).map(host))?;
        let mut cluster = Cluster::new(run, Some(net), settings);
        let net = cluster.shared_net().expect("it was given a network");
        let mut names = BTreeMap::new();
        for place in 1..=learner {
            cluster.add(place, Vec::new())?;
            let name = host(place);
            surroundings.publish(&name, net.address(place))?;
            names.insert(place, name);
        }
        Ok(Self {
            cluster,
            clients: Clients::new(swarm.reads.is_some()),
            surroundings,
            net,
            voters: (1..=voter_count).collect(),
            spare,
            learner,
            extras: BTreeMap::new(),
            learner_started: Instant::now(),
            names,
            lines: BTreeMap::new(),
            process_count: 0,
            eras: Vec::new(),
            lists: Vec::new(),
            broken: Vec::new(),
            journal: Vec::new(),
        })
    }

    /// Founds the cluster, and starts the learner.
    pub(super) async fn found(&mut self) -> Result<()> {
        let founders = self.voters.iter().map(|&id| (id, self.peer_addr(id)));
        let founders: BTreeMap<_, _> = founders.collect();
        for place in self.voters.clone() {
            self.start_with(place, Line::Founder(place, founders.clone()))?;
        }
        self.begin_era(1, None).await?;
        self.join(self.learner)?;
        self.settle().await
    }

    pub(super) fn note(&mut self, text: String) {
        self.journal.push((self.clients.now(), text));
    }

    /// Records a broken promise, with the end of the log at a place.
    pub(super) fn blame(&mut self, place: u64, text: &str) {
        let tail = self.cluster.node(place).log_tail(1);
        let text = format!("place {place}: {text}; its log ends with: {tail}");
        self.broken.push((self.clients.now(), text));
    }

    pub(super) fn peer_addr(&self, place: u64) -> String {
        format!("{}:9092", self.names[&place])
    }

    pub(super) fn address(&mut self, place: u64) -> Address {
        self.cluster.node(place).address()
    }

    /// Returns the places of all voters but one.
    pub(super) fn others(&self, place: u64) -> Vec<u64> {
        let others = self.voters.iter().filter(|&&other| other != place);
        others.copied().collect()
    }

    /// Returns the last look at a node that has served.
    pub(super) fn look(&self, place: u64) -> Look {
        self.clients.last_look(place).unwrap_or_default()
    }

    /// Starts a node with its old command line.
    pub(super) fn start(&mut self, place: u64) -> Result<()> {
        self.start_with(place, self.lines[&place].clone())
    }

    /// Starts a node with `--join` and the addresses of the other voters.
    pub(super) fn join(&mut self, place: u64) -> Result<()> {
        let seeds = self.others(place).into_iter();
        let seeds = seeds.map(|other| self.peer_addr(other)).collect();
        self.start_with(place, Line::Join(seeds))
    }

    pub(super) fn start_with(&mut self, place: u64, line: Line) -> Result<()> {
        let address = self.peer_addr(place);
        let mut words = options(&[("--peer-addr", &address)]);
        let mut named = Vec::new();
        match &line {
            Line::Alone => words.clear(),
            Line::Restored => {
                let key = node::key_file(self.cluster.run()).display().to_string();
                words.extend(options(&[("--cluster-key-file", &key)]));
            }
            Line::Founder(id, founders) => {
                let list = founders.iter().map(|(id, at)| format!("{id}={at}"));
                let list = list.collect::<Vec<_>>().join(",");
                let id = id.to_string();
                words.extend(options(&[("--node-id", &id), ("--initial-cluster", &list)]));
                named.extend(founders.values().filter(|&at| *at != address).cloned());
            }
            Line::Join(seeds) => {
                words.extend(options(&[("--join", &seeds.join(","))]));
                named.clone_from(seeds);
            }
        }
        if place == self.learner {
            words.extend(["--learner", "-s", "memory"].map(str::to_owned));
            self.learner_started = Instant::now();
        }
        words.extend(self.extras.remove(&place).unwrap_or_default());
        self.process_count += 1;
        let post = Post {
            process: self.process_count,
            address,
            named,
            // The learner may change its cluster under a connection, so its writes could not be attributed.
            is_open: place != self.learner && !matches!(line, Line::Alone),
            is_member: !matches!(line, Line::Alone),
        };
        let text = words.join(" ");
        self.note(format!("place {place}: process {}: {text}", post.process));
        self.lines.insert(place, line);
        let node = self.cluster.node(place);
        node.kill();
        self.clients.posts.lock().insert(place, post);
        node.set_identity(words);
        node.start()
    }

    /// Stops a node as a service manager does, if it runs.
    pub(super) async fn stop(&mut self, place: u64) -> Result<()> {
        self.note(format!("place {place}: stop"));
        let node = self.cluster.node(place);
        if node.is_running() {
            node.terminate(RECOVERY_TIMEOUT).await?;
        }
        node.kill();
        Ok(())
    }

    /// Stops a voter, and waits until the others serve. Its acknowledgements then count for nothing, so that it
    /// can lose them without harm.
    pub(super) async fn take_out(&mut self, place: u64) -> Result<()> {
        self.stop(place).await?;
        let others = self.others(place);
        self.wait_until_they_serve(&others, RECOVERY_TIMEOUT).await
    }

    /// Kills the nodes at these places at once, and empties their directories.
    pub(super) fn destroy(&mut self, places: &[u64]) -> Result<()> {
        self.note(format!("places {places:?}: kill, and empty the directory"));
        self.cluster.kill(places);
        for &place in places {
            let node = self.cluster.node(place);
            if node.data().exists() {
                node.wipe()?;
            }
        }
        Ok(())
    }

    /// Copies the directory of a stopped node to the spare machine.
    pub(super) fn copy_to_spare(&mut self, place: u64) -> Result<()> {
        self.copy(place, self.spare)
    }

    /// Replaces the directory at the place `to` by a copy of that at `from`.
    pub(super) fn copy(&mut self, from: u64, to: u64) -> Result<()> {
        self.destroy(&[to])?;
        self.note(format!("place {to}: copy the directory of place {from}"));
        let paths = [from, to].map(|place| self.cluster.node(place).data());
        programs::run(Command::new("cp").arg("-a").args(paths)).map(drop)
    }

    /// Moves the directory of a stopped voter to the spare machine, and makes its own machine the spare one.
    /// Returns its new place.
    pub(super) fn move_to_spare(&mut self, place: u64) -> Result<u64> {
        self.copy_to_spare(place)?;
        self.destroy(&[place])?;
        let new = std::mem::replace(&mut self.spare, place);
        self.voters.retain(|&voter| voter != place);
        self.voters.push(new);
        Ok(new)
    }

    /// Gives the place `to` the host name and the command line of `from`, and `from` the name of `to`.
    pub(super) fn rename(&mut self, from: u64, to: u64) -> Result<()> {
        let names = [to, from].map(|place| self.names[&place].clone());
        for (place, name) in [from, to].into_iter().zip(names) {
            self.surroundings.publish(&name, self.net.address(place))?;
            self.names.insert(place, name);
        }
        self.lines.insert(to, self.lines[&from].clone());
        Ok(())
    }

    /// Runs an offline command of `hearthd` on the directory at a place. Returns its standard output.
    pub(super) async fn offline(&mut self, place: u64, words: &[&str]) -> Result<String> {
        self.note(format!("place {place}: hearthd {}", words.join(" ")));
        let node = self.cluster.node(place);
        let mut command = Command::new(node.settings.program());
        programs::clear_environment(&mut command);
        let storage = format!("rocksdb:{}", node.data().display());
        command.args(words).args(["-s", &storage]);
        tokio::task::spawn_blocking(move || programs::run(&mut command))
            .await
            .map_err(|error| RigError::Panicked {
                what: "an offline command".into(),
                reason: error.to_string(),
            })?
    }

    /// Repeats a command of `nsctl` at a place until it ends with one of the exit codes.
    pub(super) async fn nsctl(&mut self, place: u64, words: &[&str], codes: &[i32]) -> Result<()> {
        let what = format!("place {place}: nsctl {}", words.join(" "));
        self.note(what.clone());
        let cluster = &self.cluster;
        until(&what, RECOVERY_TIMEOUT, || async {
            let ran = cluster.nsctl(place, words).await;
            let ran = ran.map_err(|error| error.to_string())?;
            if ran.code.is_some_and(|code| codes.contains(&code)) {
                return Ok(());
            }
            sleep(5 * POLL).await;
            Err(ran.printed + &ran.errors)
        })
        .await
    }

    /// Saves a snapshot through a place. Returns the file, which has all writes before the returned time.
    pub(super) async fn save_snapshot(&mut self, place: u64) -> Result<(PathBuf, Millis)> {
        let at = self.clients.now();
        let file = self.cluster.run().folder().join(format!("{at}.snapshot"));
        let words = ["snapshot", "save", &file.display().to_string()];
        self.nsctl(place, &words, &[0]).await?;
        Ok((file, at))
    }

    /// Restores a snapshot into the empty directory at a place, under the node's old id.
    pub(super) async fn restore(&mut self, place: u64, file: &Path) -> Result<()> {
        let (file, id) = (file.display().to_string(), self.look(place).id.to_string());
        let words = ["restore", &file, "--node-id", &id];
        self.offline(place, &words).await.map(drop)
    }

    /// Destroys the node at a place, and removes its id from the cluster.
    pub(super) async fn remove(&mut self, place: u64, id: u64) -> Result<()> {
        self.destroy(&[place])?;
        let words = ["--yes", "cluster", "remove", &id.to_string()];
        // The code 3 is "unknown member": an earlier attempt may have succeeded without an answer.
        self.nsctl(self.others(place)[0], &words, &[0, 3]).await
    }

    /// Mends a voter as `docs/guides/lost-nodes.md` says: removes it, empties its directory, and lets it join.
    pub(super) async fn replace(&mut self, place: u64, id: u64) -> Result<()> {
        self.remove(place, id).await?;
        self.join(place)
    }

    /// Waits until the node at a place serves, and takes its cluster for the registry. That has the writes of the
    /// last one before `kept_until`.
    pub(super) async fn begin_era(&mut self, place: u64, kept_until: Option<Millis>) -> Result<()> {
        let has_served = |site: &Self| site.look(place).served.is_some();
        self.wait(&[place], RECOVERY_TIMEOUT, has_served).await?;
        if let Some(last) = self.eras.last_mut() {
            last.kept_until = kept_until;
        }
        self.eras.push(Era {
            cluster: self.look(place).cluster,
            kept_until: None,
        });
        Ok(())
    }

    /// Returns true if the last look at a place is newer than `since`, and the node served the registry in it.
    pub(super) fn serves(&self, place: u64, since: Millis) -> bool {
        let look = self.look(place);
        let is_right = self
            .eras
            .last()
            .is_some_and(|it| it.cluster == look.cluster);
        is_right && look.at >= since && look.served.is_some()
    }

    pub(super) async fn wait_until_they_serve(
        &mut self,
        places: &[u64],
        timeout: Duration,
    ) -> Result<()> {
        let since = self.clients.now();
        let all_serve = |site: &Self| places.iter().all(|&place| site.serves(place, since));
        self.wait(places, timeout, all_serve).await
    }

    /// Waits until the voters are the only voters, serve and are healthy, and the learner serves. Lists the writes
    /// at each of them.
    pub(super) async fn settle(&mut self) -> Result<()> {
        let (voters, since) = (self.voters.clone(), self.clients.now());
        let are_well = |site: &Self| {
            voters.iter().all(|&place| {
                let look = site.look(place);
                site.serves(place, since)
                    && look.healthy_at().is_some()
                    && look.voters.len() == voters.len()
            })
        };
        self.wait(&voters, RECOVERY_TIMEOUT, are_well).await?;
        self.nsctl(voters[0], &["cluster", "health"], &[0]).await?;
        let learner = self.learner;
        let follows = |site: &Self| site.serves(learner, since);
        if self.wait(&[], PATIENCE, follows).await.is_err() {
            self.blame(learner, "the learner neither follows its cluster nor ends");
            self.join(learner)?;
            self.wait(&[], RECOVERY_TIMEOUT, follows).await?;
        }
        for place in voters.into_iter().chain([learner]) {
            self.list(place).await?;
        }
        Ok(())
    }

    /// Lists the writes at a place, for the checker.
    pub(super) async fn list(&mut self, place: u64) -> Result<()> {
        let (address, clients) = (self.address(place), &self.clients);
        let what = format!("a list at place {place}");
        let listed = until(&what, RECOVERY_TIMEOUT, || async {
            let listed = clients.list(place, &address).await;
            listed.map_err(|error| error.to_string())
        });
        let listed = listed.await?;
        self.lists.push(listed);
        Ok(())
    }

    /// Waits for a condition, which needs the nodes at `places`.
    ///
    /// # Errors
    /// [`RigError::Ended`] if one of them ends, [`RigError::Timeout`] with the last looks at them.
    pub(super) async fn wait(
        &mut self,
        places: &[u64],
        timeout: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<()> {
        let begin = Instant::now();
        while !is_done(self) {
            for &place in places {
                let node = self.cluster.node(place);
                if let Some(status) = node.process().and_then(|process| process.ended()) {
                    return Err(RigError::Ended {
                        name: format!("the node at place {place}"),
                        status: status.to_string(),
                        log: format!("node{place}.log").into(),
                        tail: node.log_tail(5),
                    });
                }
            }
            if begin.elapsed() > timeout {
                let seen = places.iter().map(|&place| self.describe(place));
                return Err(RigError::Timeout {
                    what: format!("the nodes at the places {places:?}"),
                    timeout,
                    seen: seen.collect::<Vec<_>>().join("; "),
                });
            }
            self.pause(POLL).await?;
        }
        Ok(())
    }

    /// Lets time pass. Restarts the learner afterwards, as a service manager does, if it has ended.
    pub(super) async fn pause(&mut self, time: Duration) -> Result<()> {
        sleep(time).await;
        if self.learner_started.elapsed() > Duration::from_secs(1) && self.has_ended(self.learner) {
            self.join(self.learner)?;
        }
        Ok(())
    }

    /// Returns true if the node at a place has just ended by itself. It must have done so with the exit code 1, or
    /// with 2 for a command line that is invalid: `--peer-addr` alone needs a directory.
    pub(super) fn has_ended(&mut self, place: u64) -> bool {
        let node = self.cluster.node(place);
        let Some(status) = node.process().and_then(|process| process.ended()) else {
            return false;
        };
        node.kill();
        let tail = node.log_tail(1);
        let is_invalid = matches!(self.lines[&place], Line::Restored) && !node.data().exists();
        let code = if is_invalid { 2 } else { 1 };
        self.note(format!("place {place}: ended ({status}): {tail}"));
        if status.code() != Some(code) {
            self.blame(
                place,
                &format!("the node ended with {status}, expected {code}"),
            );
        }
        true
    }

    fn describe(&self, place: u64) -> String {
        match self.clients.last_look(place) {
            None => format!("place {place} never answered"),
            Some(look) => format!(
                "place {place} at {} ms: node {} of {:.8} with {} voters, served: {}, health: {:?}",
                look.at,
                look.id,
                look.cluster,
                look.voters.len(),
                look.served.is_some(),
                look.health.map(|said| (said.healthy, said.reason))
            ),
        }
    }
}
