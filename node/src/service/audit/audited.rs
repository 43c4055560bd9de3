//! The changes that clients ask for, on their way to the audit log.
//!
//! An [`Audited`] is made before a change uses up its arguments, and ends with its result. It costs nothing without an
//! audit log.

use std::fmt;
use std::time::Instant;

use hearth_admin::access::Who;
use hearth_storage::{Command, Reply, Revision};

use crate::service::audit::{Audit, AuditRecord, cut};
use crate::service::{
    Caller, Change, Changed, Peer, Registration, Revisions, Service, ServiceError, Via,
};

/// A change under way, if there is an audit log. Its line is written when it is dropped: a request that is given up,
/// because its connection ends, may still change something.
#[derive(Debug)]
pub(in crate::service) struct Audited(Option<Box<Asked>>);

#[derive(Debug)]
struct Asked {
    audit: Audit,
    peer: Peer,
    who: Option<String>,
    via: Via,
    deed: AuditRecord,
    revisions: Revisions,
    /// `None` as long as there is no result.
    result: Option<String>,
}

impl Service {
    /// Writes a change to the audit log that has failed before it became an operation, such as by an argument of the
    /// wrong type.
    pub(crate) fn note_failure(
        &self,
        caller: &Caller,
        deed: AuditRecord,
        error: &dyn fmt::Display,
    ) {
        self.audited(caller, || deed).end(&Err::<(), _>(error));
    }

    /// Writes a request that was not admitted to the audit log, if `deed` finds a change in it.
    pub(crate) fn note_refusal(
        &self,
        caller: &Caller,
        deed: impl FnOnce() -> Option<AuditRecord>,
        error: &ServiceError,
    ) {
        if let Some(deed) = self.audit.is_on().then(deed).flatten() {
            let (who, via) = (who(caller), caller.via().as_str());
            let (peer, result) = (caller.peer(), error.to_string());
            self.audit
                .note_refusal(&peer, who.as_deref(), via, &deed, &result);
        }
    }

    /// Applies a command, and notes its revision for the audit log.
    pub(in crate::service) async fn write(
        &self,
        command: Command,
        deadline: Instant,
        audited: &mut Audited,
    ) -> Result<Reply, ServiceError> {
        if audited.0.is_none() {
            return Ok(self.replica.write(command, deadline).await?);
        }
        let (reply, place) = self.replica.write_placed(command, deadline).await?;
        audited.applied(&reply, place);
        Ok(reply)
    }

    pub(in crate::service) fn audited(
        &self,
        caller: &Caller,
        deed: impl FnOnce() -> AuditRecord,
    ) -> Audited {
        Audited(self.audit.is_on().then(|| {
            Box::new(Asked {
                audit: self.audit.clone(),
                peer: caller.peer(),
                who: who(caller),
                via: caller.via(),
                deed: deed(),
                revisions: self.revisions(),
                result: None,
            })
        }))
    }
}

impl Change {
    /// Returns the change as the audit log shows it.
    pub(crate) fn deed(&self) -> AuditRecord {
        match self {
            Self::Register(new) => new.deed(),
            Self::SetMetadata { name, tags } => {
                AuditRecord::new("set_metadata").name(name).tags(Some(tags))
            }
            Self::Remove(name, _) => AuditRecord::new("remove").name(name),
            Self::RemovePrefixes(all) => AuditRecord::new("remove").prefixes(all),
            Self::RemoveMatching(pattern) => AuditRecord::new("remove").regex(pattern),
            Self::GrantLease(id, seconds) => AuditRecord::new("grant_lease")
                .lease(&id.to_string())
                .seconds(*seconds),
            Self::RevokeLease { id, .. } => AuditRecord::new("revoke_lease").lease(id),
        }
    }
}

impl Registration {
    pub(in crate::service) fn deed(&self) -> AuditRecord {
        let deed = AuditRecord::new("register").name(&self.name);
        let deed = deed.uri(&self.uri.text()).tags(self.tags.as_ref());
        self.lease.iter().fold(deed, |deed, id| deed.lease(id))
    }
}

impl Audited {
    /// Records the group that gives the client the right, unless it has proved who it is.
    pub(in crate::service) fn by(&mut self, right: &Who) {
        if let Self(Some(asked)) = self {
            asked.who.get_or_insert_with(|| right.to_string());
        }
    }

    /// Records the revision of a command, if its reply says that it has changed a name.
    pub(in crate::service) fn applied(&mut self, reply: &Reply, place: Option<Revision>) {
        if let (Self(Some(asked)), Reply::Done | Reply::Removed(1..), Some(place)) =
            (self, reply, place)
        {
            let text = asked.revisions.revision(place);
            match asked.deed.revision {
                None => asked.deed.revision = Some(text),
                Some(_) => asked.deed.more_revisions.push(text),
            }
        }
    }

    /// Writes the line, with this result.
    pub(in crate::service) fn end<T>(self, result: &Result<T, impl fmt::Display>) {
        if let Self(Some(mut asked)) = self {
            let error = result.as_ref().err();
            asked.result = Some(error.map_or_else(|| "ok".to_owned(), ToString::to_string));
        }
    }

    /// Writes the line, with this result and the number of names that were removed.
    pub(in crate::service) fn end_change(mut self, result: &Result<Changed, ServiceError>) {
        if let (Some(asked), Ok(Changed::Removed(count))) = (&mut self.0, result) {
            asked.deed.count = Some(*count);
        }
        self.end(result);
    }

    /// Writes no line, because the change was not tried, or another line stands for it.
    pub(in crate::service) fn forget(mut self) {
        if let Self(Some(asked)) = &mut self {
            asked.audit = Audit::default();
        }
    }
}

impl Drop for Asked {
    fn drop(&mut self) {
        let result = self.result.take().unwrap_or_else(|| {
            let reason = "the call was given up before it had a result";
            ServiceError::OutcomeUnknown(reason.to_owned()).to_string()
        });
        let (who, via) = (self.who.as_deref(), self.via.as_str());
        self.audit.note(&self.peer, who, via, &self.deed, &result);
    }
}

/// Returns what a client has proved about itself: its certificate, or else a key.
fn who(caller: &Caller) -> Option<String> {
    let identity = caller.identity();
    let mut names = identity.certificate_names.iter();
    let who = match names.find(|name| !name.is_empty()) {
        Some(name) => Who::Certificate(cut(name).into_owned()),
        None if identity.has_cluster_key => Who::ClusterKey,
        None if identity.has_key && caller.via() == Via::Http => return Some("token".to_owned()),
        None if identity.has_key => Who::Key,
        None => return None,
    };
    Some(who.to_string())
}
