//! Keeps a member from admitting the clients that the voters refuse.
//!
//! A member that was not given a [`Protection`] at all, neither on nor off, asks the voters whether they have it, and sets its
//! [`Door`] by their answers. It does not compare the values of protections that it was given; `enforced` reports those that differ.

mod knowledge;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hearth_admin::access::Access;
use hearth_raft::Condition;
use hearth_tls::Mode;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::knowledge::{Knowledge, Round};
use super::enforced::Enforced;
use super::messages::Request;
use crate::config::{Protection, ReadMode};
use crate::service::access::door::Door;
use crate::service::{Service, side_file};

/// The file in a data directory. Inside the database's directory, it is copied and removed with the database.
const FILE: &str = "rocksdb/hearth-protections";

/// The longest wait for a voter's answer, and of a call for the answers of most voters.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time that a start waits for voters that take part in Raft, and have not finished their own start.
const FIRST_LOOK_TIMEOUT: Duration = Duration::from_secs(10);

/// Time between two rounds while the door is open.
const OPEN_INTERVAL: Duration = Duration::from_secs(5);

/// Time between two rounds while it is closed, or too few voters answer.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Time between two rounds during the start.
const START_INTERVAL: Duration = Duration::from_millis(10);

/// Sets the [`Door`] of a member.
#[derive(Debug)]
pub(crate) struct DoorKeeper {
    service: Arc<Service>,
    /// `None` without a data directory.
    file: Option<PathBuf>,
    /// True if the node joins its cluster, and is no founder.
    joins: bool,
    knowledge: Knowledge,
    /// What the file has; `None` if that is not known.
    saved: Option<Knowledge>,
    /// True once enough voters have answered since the start.
    is_confirmed: bool,
}

impl DoorKeeper {
    /// Sets the door by what the node knew when it last ran.
    pub(crate) fn new(service: Arc<Service>, data_dir: Option<&Path>, joins: bool) -> Self {
        let file = data_dir.map(|dir| dir.join(FILE));
        let knowledge = file.as_deref().map(Knowledge::read).unwrap_or_default();
        let keeper = Self {
            saved: Some(knowledge.clone()),
            is_confirmed: false,
            service,
            file,
            joins,
            knowledge,
        };
        keeper.set_door();
        keeper
    }

    /// Returns when the door follows from the voters' answers, or it is no use to wait for them.
    pub(crate) async fn first_look(&mut self) {
        let has_own_copy = self.service.read_mode() != ReadMode::Linearizable;
        let looking = async {
            while !(has_own_copy && self.service.is_cut_off()) && !self.look().await {
                sleep(START_INTERVAL).await;
            }
        };
        let _ = timeout(FIRST_LOOK_TIMEOUT, looking).await;
    }

    /// Keeps the door up to date until `stopped` turns true.
    pub(crate) async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        let mut is_decided = self.is_confirmed;
        let keeping = async {
            loop {
                let is_open = is_decided && *self.service.gate.door.borrow() == Door::Open;
                sleep(if is_open {
                    OPEN_INTERVAL
                } else {
                    RETRY_INTERVAL
                })
                .await;
                is_decided = self.look().await;
            }
        };
        tokio::select! {
            _ = stopped.wait_for(|stop| *stop) => {}
            () = keeping => {}
        }
    }

    /// Asks the voters, sets the door, and saves what is new. Returns false if too few have answered.
    async fn look(&mut self) -> bool {
        let (knowledge, is_decided) = self.ask_voters().await;
        self.knowledge = knowledge;
        self.is_confirmed |= is_decided;
        self.set_door();
        self.save().await;
        is_decided
    }

    /// Returns the knowledge after one round, and whether the answers have decided about each protection.
    async fn ask_voters(&self) -> (Knowledge, bool) {
        let service = &self.service;
        let unset = service.unset_protections();
        if unset.is_empty() {
            return (Knowledge::default(), true);
        }
        let mut round = Round {
            voters: service.voters().iter().map(|voter| voter.id).collect(),
            answers: BTreeMap::new(),
            joins: self.joins,
        };
        let ask = async |id| (id, service.enforced_by(id).await);
        let mut pending: FuturesUnordered<_> = round.voters.iter().copied().map(ask).collect();
        // The leader may be the only voter that has not just joined.
        let mut awaited = service.replica.known_leader().filter(|_| self.joins);
        while let Some((id, answer)) = pending.next().await {
            round.answers.extend(answer.map(|answer| (id, answer)));
            awaited.take_if(|leader| *leader == id);
            // A silent voter must not delay a start.
            if !self.is_confirmed && awaited.is_none() && self.knowledge.after(&round, &unset).1 {
                break;
            }
        }
        self.knowledge.after(&round, &unset)
    }

    fn set_door(&self) {
        let unset = self.service.unset_protections();
        let door = self.knowledge.door(&unset, self.is_confirmed);
        let before = self.service.gate.door.send_replace(door.clone());
        let alarms = match door {
            _ if door == before => return,
            Door::Closed(reason) => {
                tracing::error!("{reason}");
                vec![reason]
            }
            Door::Open if matches!(before, Door::Closed(_)) => {
                tracing::warn!("this node serves all clients again, because the voters do");
                Vec::new()
            }
            _ => Vec::new(),
        };
        self.service.replica.set_alarms("protections", alarms);
    }

    async fn save(&mut self) {
        let Some(file) = self.file.clone() else {
            return;
        };
        if self.saved.as_ref() == Some(&self.knowledge) {
            return;
        }
        let (text, is_first_try) = (self.knowledge.text(), self.saved.take().is_some());
        let write = move || {
            let written = side_file::replace_durably(&file, &text);
            if let Err(error) = &written {
                // Without the file, the next start stays closed until it has heard from the voters.
                let _ = hearth_platform::remove_file(&file);
                if is_first_try {
                    tracing::warn!(file = %file.display(), %error, "cannot save the protections of the voters");
                }
            }
            written.is_ok()
        };
        if let Ok(true) = tokio::task::spawn_blocking(write).await {
            self.saved = Some(self.knowledge.clone());
        }
    }
}

impl Service {
    /// Holds a call back for a moment if this node has just regained its majority, and has yet to hear from the voters.
    pub(crate) async fn await_door(&self) {
        let is_unsure = |door: &Door| matches!(door, Door::Ajar | Door::Unknown);
        if !is_unsure(&self.gate.door.borrow()) || self.is_cut_off() {
            return;
        }
        // Boxed, so that the future of each call stays small.
        let waiting = async {
            let mut door = self.gate.door.subscribe();
            let _ = timeout(ANSWER_TIMEOUT, door.wait_for(|door| !is_unsure(door))).await;
        };
        Box::pin(waiting).await;
    }

    /// Asks a voter what it enforces.
    async fn enforced_by(&self, id: u64) -> Option<Enforced> {
        self.ask(id, &Request::Enforced, ANSWER_TIMEOUT)
            .await
            .ok()?
    }

    fn is_cut_off(&self) -> bool {
        self.replica.conditions().has(&[Condition::CutOff])
    }

    /// Returns the protections that this node's settings neither turn on nor off.
    fn unset_protections(&self) -> Vec<Protection> {
        let clients = &self.config.clients;
        let tls = clients.tls.as_ref();
        let is_given = |protection| match protection {
            Protection::Rules => !clients.access.with(Access::is_built_in),
            Protection::HmacKey => clients.hmac_key.is_some(),
            Protection::Tls => tls.is_some(),
            Protection::ClientCertificates => {
                tls.is_some_and(|tls| tls.demands_certificate() || tls.mode() == Mode::Optional)
            }
        };
        let is_unset = |it: &Protection| !is_given(*it) && !clients.protections_off.contains(it);
        Protection::ALL.into_iter().filter(is_unset).collect()
    }
}
