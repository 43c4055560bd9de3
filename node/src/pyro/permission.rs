//! The decision whether a client may make a call, and the refusal.

use hearth_wire::access::{Ask, Who};
use hearth_wire::{Exception, NamingErrorKind};

use super::Front;
use super::caller::Caller;

/// The part of a call's names that the access rules open to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reach {
    Nothing,
    /// Names that are free or belong to this owner.
    Own(String),
    All,
}

impl Front {
    /// Returns the names that the access rules let `caller` read or change by a call.
    pub(super) fn reach(&self, caller: &Caller, ask: Ask<'_>) -> Reach {
        let identity = caller.identity();
        self.config.clients.access.with(|access| {
            let decision = access.decide(identity, ask);
            match (decision.is_allowed, decision.is_for_own) {
                (false, _) => Reach::Nothing,
                (true, true) => Reach::Own(identity.owner(self.replica.node_id())),
                (true, false) => Reach::All,
            }
        })
    }

    /// Checks that `caller` may read or change names. Returns an owner if it may change only names that are free or
    /// belong to this one.
    ///
    /// # Errors
    /// `NamingError` that begins with `denied: `. The denial is logged.
    pub(super) fn admit(&self, caller: &Caller, ask: Ask<'_>) -> Result<Option<String>, Exception> {
        match self.reach(caller, ask) {
            Reach::Nothing => Err(self.refuse(caller, ask, "do not allow it")),
            Reach::Own(owner) => Ok(Some(owner)),
            Reach::All => Ok(None),
        }
    }

    /// Returns the exception for a change of a name that is not the client's own, and logs the denial.
    pub(super) fn refuse_foreign(&self, caller: &Caller, name: &str) -> Exception {
        let verdict = "let this client change only names that it registered itself";
        self.refuse(caller, Ask::Write(name), verdict)
    }

    fn refuse(&self, caller: &Caller, ask: Ask<'_>, verdict: &str) -> Exception {
        let (what, name) = match ask {
            Ask::Read => ("reading names", None),
            Ask::Write(name) => ("changing the name", Some(name)),
            Ask::WriteAll(prefix) => ("removing all names with the prefix", Some(prefix)),
            Ask::Admin => ("administration", None),
        };
        self.drops.note_denial(&caller.peer(), what, name);
        let quoted = name.map(|name| format!(" '{}'", beginning(name)));
        denied(&format!(
            "{what}{} from {}; the access rules of this name server (--access) {verdict}",
            quoted.unwrap_or_default(),
            caller.origin()
        ))
    }

    /// Checks that `caller` may administer the cluster, and returns the group that allows it. `call` is for the log,
    /// `what` for the client.
    ///
    /// # Errors
    /// `NamingError` that begins with `denied: `. The denial is logged.
    pub(super) fn admit_administrator(
        &self,
        caller: &Caller,
        call: &str,
        what: &str,
    ) -> Result<Who, Exception> {
        let access = &self.config.clients.access;
        let right = access.with(|access| {
            let decision = access.decide(caller.identity(), Ask::Admin);
            let (_, who) = decision.by.filter(|_| decision.is_allowed)?;
            Some(who.clone())
        });
        right.ok_or_else(|| {
            self.drops.note_denial(&caller.peer(), call, None);
            let ways = if self.config.clients.access_file.is_some() {
                "the right admin by the access rules of this name server (--access)"
            } else {
                "a connection to localhost on the node's own machine (if it has no -n, or -n 0.0.0.0), the HMAC key, \
                 or proof of the cluster key (nsctl --cluster-key-file FILE, or challenge() and authorize())"
            };
            denied(&format!("{what} requires {ways}"))
        })
    }
}

/// Returns the exception for a denied call.
pub(super) fn denied(reason: &str) -> Exception {
    Exception::naming_of(NamingErrorKind::Denied, reason)
}

/// Returns the beginning of a text from a client, which may be long, for the client itself.
fn beginning(text: &str) -> String {
    text.chars().take(100).collect()
}
