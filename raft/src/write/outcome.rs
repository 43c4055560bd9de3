//! Groups of commands on their way through one log entry, and the outcomes that their callers learn.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use hearth_storage::{Command, Reply, Revision};

use crate::error::WriteError;
use crate::store::receipts::{Filed, Number, Receipt};
use crate::types::{NumberedCommand, NumberedReply};

/// Commands that go into one log entry, one after the other, and whose caller waits for their replies.
#[derive(Debug)]
pub(super) struct Group {
    /// At least one, and at most [`ENTRY_COMMANDS_MAX`](crate::write::limits::ENTRY_COMMANDS_MAX).
    pub(super) commands: Vec<Command>,
    pub(super) caller: Caller,
}

/// The caller of a group.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) tracker: Tracker,
    pub(super) reply: oneshot::Sender<Result<Vec<Reply>, WriteError>>,
    /// The runtime on which the caller waits.
    pub(super) runtime: Handle,
    /// The permits of the group, released when the caller has its replies.
    pub(super) _room: Option<OwnedSemaphorePermit>,
    /// The receipt for the first command, if the caller wants one.
    pub(super) receipt: Option<Arc<Receipt>>,
    /// Keeps the receipt under the present number of that command.
    pub(super) filed: Option<Filed>,
}

/// The stage that a group has reached.
///
/// ```text
/// Withdrawn ← Waiting ⇄ Proposed → InDoubt
///                          └──────────┴────→ Applied
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// The group is in no log, and its caller may withdraw it.
    #[default]
    Waiting,
    /// The group is in no log and never will be.
    Withdrawn,
    /// A proposal is under way, and all earlier ones were refused.
    Proposed,
    /// A proposal had no answer, so the group may be in a log. The refusal of a later one proves nothing.
    InDoubt,
    /// The leader has applied the group.
    Applied,
}

/// The only record of a group's [`Stage`]. Its caller and the batcher each hold a clone.
#[derive(Debug, Clone, Default)]
pub(super) struct Tracker(Arc<Mutex<Stage>>);

impl Tracker {
    /// Moves to `next` if an arrow of [`Stage`] leads there. Returns the stage afterwards.
    pub(super) fn advance(&self, next: Stage) -> Stage {
        use Stage::{Applied, InDoubt, Proposed, Waiting, Withdrawn};
        let mut stage = self.0.lock();
        if let (Waiting, Withdrawn | Proposed)
        | (Proposed, Waiting | InDoubt)
        | (Proposed | InDoubt, Applied) = (*stage, next)
        {
            *stage = next;
        }
        *stage
    }
}

/// Commands that are proposed together as one log entry.
pub(super) struct Package {
    pub(super) list: Arc<[NumberedCommand]>,
    /// The callers of the groups, in the order of the commands, each with the number of its commands.
    pub(super) callers: Vec<(Caller, usize)>,
}

impl Package {
    pub(super) fn new(list: Vec<NumberedCommand>, callers: Vec<(Caller, usize)>) -> Self {
        Self {
            list: list.into(),
            callers,
        }
    }

    /// Advances all groups. They enter [`Stage::InDoubt`] together.
    pub(super) fn advance(&self, next: Stage) {
        for (caller, _) in &self.callers {
            caller.tracker.advance(next);
        }
    }

    /// Returns true if an earlier proposal of the package may be in some log.
    pub(super) fn is_in_doubt(&self) -> bool {
        let first = self.callers.first();
        first.is_some_and(|(caller, _)| *caller.tracker.0.lock() == Stage::InDoubt)
    }

    /// Returns true if a caller no longer waits for its replies.
    pub(super) fn has_lost_a_caller(&self) -> bool {
        let mut callers = self.callers.iter();
        callers.any(|(caller, _)| caller.reply.is_closed())
    }

    /// Notes in the receipts that the package is the log entry at `index`, unless it may also be an earlier one.
    pub(super) fn note_places(&self, index: u64) {
        let mut position = 0;
        for (caller, count) in &self.callers {
            if let Some(receipt) = &caller.receipt
                && let Ok(position) = u32::try_from(position)
                && !self.is_in_doubt()
            {
                receipt.note_place(Revision::new(index, position));
            }
            position += count;
        }
    }

    /// Drops the commands, and keeps the callers with `replies`, which has one reply for each command.
    pub(super) fn with_replies(self, replies: Vec<NumberedReply>) -> Replied {
        Replied {
            callers: self.callers,
            replies,
        }
    }

    /// Tells all callers that they will never learn the outcome.
    pub(super) fn give_up(self, reason: &str) {
        for (caller, _) in self.callers {
            caller.answer(Err(WriteError::Unknown(reason.to_owned())));
        }
    }

    /// Returns the number of the first command, by which packages are ordered.
    pub(super) fn number(&self) -> Number {
        let first = self.list.first();
        first.map_or_else(Number::default, |first| (first.session, first.seq))
    }

    pub(super) fn session(&self) -> Option<u64> {
        self.list.first().map(|numbered| numbered.session)
    }

    /// Takes the package apart into groups that can get other numbers.
    pub(super) fn into_unnumbered(self) -> impl Iterator<Item = Group> {
        self.into_groups().map(|(caller, group)| Group {
            commands: group.into_iter().map(|numbered| numbered.command).collect(),
            caller,
        })
    }

    /// Takes the package apart into its groups.
    pub(super) fn into_groups(self) -> impl Iterator<Item = (Caller, Vec<NumberedCommand>)> {
        let mut begin = 0;
        self.callers.into_iter().map(move |(caller, count)| {
            let end = (begin + count).min(self.list.len());
            let group = self.list.get(begin..end).unwrap_or_default().to_vec();
            begin = end;
            (caller, group)
        })
    }
}

/// The callers of a package, and the replies that they are yet to get.
pub(super) struct Replied {
    callers: Vec<(Caller, usize)>,
    replies: Vec<NumberedReply>,
}

impl Replied {
    /// Gives each caller its share of the replies. Callers on one runtime get them from a task there: woken one by one,
    /// their thread would often take this one's processor for each reply.
    pub(super) fn answer(self) {
        let mut runtimes = self.callers.iter().map(|(caller, _)| &caller.runtime);
        match runtimes.next() {
            Some(first) if runtimes.len() > 0 && runtimes.all(|other| other.id() == first.id()) => {
                first.clone().spawn(async move { self.answer_here() });
            }
            _ => self.answer_here(),
        }
    }

    fn answer_here(self) {
        let mut replies = self.replies.into_iter();
        for (caller, count) in self.callers {
            caller.answer(group_answer(replies.by_ref().take(count)));
        }
    }
}

impl Caller {
    /// Claims the group for a proposal. Returns false if the caller no longer waits; the group must then never be sent again.
    pub(super) fn propose(&self) -> bool {
        !self.reply.is_closed() && self.tracker.advance(Stage::Proposed) != Stage::Withdrawn
    }

    pub(super) fn answer(self, result: Result<Vec<Reply>, WriteError>) {
        // A caller whose deadline has passed has dropped the receiver.
        let _ = self.reply.send(result);
    }
}

/// Returns the replies to one group, or the error that stands for all of its commands.
fn group_answer(replies: impl Iterator<Item = NumberedReply>) -> Result<Vec<Reply>, WriteError> {
    let mut applied = Vec::new();
    let mut is_beyond_window = false;
    let mut is_given_up = false;
    for reply in replies {
        match reply {
            NumberedReply::Applied(reply) => applied.push(reply),
            NumberedReply::BeyondWindow => is_beyond_window = true,
            NumberedReply::Stale | NumberedReply::SessionExpired => is_given_up = true,
        }
    }
    match (is_beyond_window, is_given_up) {
        (false, false) => Ok(applied),
        (true, false) if applied.is_empty() => Err(WriteError::NotProposed(
            "too many writes of this node are in progress".to_owned(),
        )),
        _ => Err(WriteError::Unknown(
            "the reply is no longer available".to_owned(),
        )),
    }
}
