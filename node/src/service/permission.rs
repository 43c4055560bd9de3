//! The decision whether a client may make a request, and the refusal.

use hearth_wire::access::{Ask, Who};

use super::{Caller, Peer, Service, ServiceError};

/// The part of a call's names that the access rules open to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reach {
    Nothing,
    /// Names that are free or belong to this owner.
    Own(String),
    All,
}

impl Service {
    /// Admits `count` requests of a client, before anything else about them is looked at.
    ///
    /// # Errors
    /// [`ServiceError::TooMany`] if its address exceeds `--limit-calls`. [`ServiceError::Unproved`] if this server has an
    /// HMAC key and no access file, and the client proves nothing.
    pub(crate) fn admit(&self, caller: &Caller, count: usize) -> Result<(), ServiceError> {
        if let Some(calls) = &self.calls {
            calls.admit(caller.peer(), count).map_err(|text| {
                self.metrics.limited_calls.add();
                ServiceError::TooMany(text)
            })?;
        }
        let (clients, identity) = (&self.config.clients, caller.identity());
        let needs_proof = clients.hmac_key.is_some() && clients.access_file.is_none();
        if needs_proof && !identity.has_key && identity.certificate_names.is_empty() {
            return Err(ServiceError::Unproved);
        }
        Ok(())
    }

    /// Logs a wrong bearer token.
    pub(crate) fn note_wrong_token(&self, peer: Peer) {
        self.denials.note_denial(&peer, "HTTP token", None);
    }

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
    /// [`ServiceError::Denied`]. The denial is logged.
    pub(super) fn permit(
        &self,
        caller: &Caller,
        ask: Ask<'_>,
    ) -> Result<Option<String>, ServiceError> {
        match self.reach(caller, ask) {
            Reach::Nothing => Err(self.refuse(caller, ask, "do not allow it")),
            Reach::Own(owner) => Ok(Some(owner)),
            Reach::All => Ok(None),
        }
    }

    /// Checks that `caller` may change any name at all that starts with `prefix`, for a removal by `pattern`.
    pub(super) fn permit_some(
        &self,
        caller: &Caller,
        prefix: &str,
        pattern: &str,
    ) -> Result<(), ServiceError> {
        let access = &self.config.clients.access;
        if access.with(|access| access.allows_some_write(caller.identity(), prefix)) {
            return Ok(());
        }
        let what = "removing the names that match";
        Err(self.deny(caller, what, Some(pattern), "do not allow it"))
    }

    /// Returns the error for a change of a name that is not the client's own, and logs the denial.
    pub(super) fn refuse_foreign(&self, caller: &Caller, name: &str) -> ServiceError {
        let verdict = "let this client change only names that it registered itself";
        self.refuse(caller, Ask::Write(name), verdict)
    }

    fn refuse(&self, caller: &Caller, ask: Ask<'_>, verdict: &str) -> ServiceError {
        let (what, name) = match ask {
            Ask::Read => ("reading names", None),
            Ask::Write(name) => ("changing the name", Some(name)),
            Ask::WriteAll(prefix) => ("removing all names with the prefix", Some(prefix)),
            Ask::Admin => ("administration", None),
        };
        self.deny(caller, what, name, verdict)
    }

    fn deny(&self, caller: &Caller, what: &str, name: Option<&str>, verdict: &str) -> ServiceError {
        self.denials.note_denial(&caller.peer(), what, name);
        let quoted = name.map(|name| format!(" '{}'", beginning(name)));
        ServiceError::Denied(format!(
            "{what}{} from {}; the access rules of this name server (--access) {verdict}",
            quoted.unwrap_or_default(),
            caller.origin()
        ))
    }

    /// Checks that `caller` may administer the cluster, and returns the group that allows it. `call` is for the log,
    /// `what` for the client.
    ///
    /// # Errors
    /// [`ServiceError::Denied`]. The denial is logged.
    pub(super) fn permit_administrator(
        &self,
        caller: &Caller,
        call: &str,
        what: &str,
    ) -> Result<Who, ServiceError> {
        let access = &self.config.clients.access;
        let right = access.with(|access| {
            let decision = access.decide(caller.identity(), Ask::Admin);
            let (_, who) = decision.by.filter(|_| decision.is_allowed)?;
            Some(who.clone())
        });
        right.ok_or_else(|| {
            self.denials.note_denial(&caller.peer(), call, None);
            let ways = if self.config.clients.access_file.is_some() {
                "the right admin by the access rules of this name server (--access)"
            } else {
                "a connection to localhost on the node's own machine (if it has no -n, or -n 0.0.0.0), the HMAC key, \
                 or proof of the cluster key (nsctl --cluster-key-file FILE, or challenge() and authorize())"
            };
            ServiceError::Denied(format!("{what} requires {ways}"))
        })
    }
}

/// Returns the beginning of a text from a client, which may be long, for the client itself.
fn beginning(text: &str) -> String {
    text.chars().take(100).collect()
}
