//! The terms on which a name is changed, and the command that carries them.

use hearth_storage::{Action, Command, Edit, IfTaken, Term};

use crate::logging::excerpt;
use crate::service::{Service, ServiceError};

/// The revision of a name that is not registered.
pub(in crate::service) const ABSENT: &str = "0.0";

impl Service {
    /// Returns the term that a name has the revision with this text.
    ///
    /// # Errors
    /// [`ServiceError::Invalid`] if the text is no revision.
    pub(crate) fn if_revision(&self, text: &str) -> Result<Term, ServiceError> {
        if text == ABSENT {
            return Ok(Term::Absent);
        }
        let revisions = self.revisions();
        let id = revisions.parse(text).map_err(|_| {
            ServiceError::Invalid(format!(
                "invalid if_revision '{}': expected the revision of a record, or '{ABSENT}' for a name that is not registered",
                excerpt(text)
            ))
        })?;
        // No name here has a revision that this registry would not write so.
        let own = (revisions.id(id) == text).then_some(id.revision);
        Ok(Term::RevisionIn(own.into_iter().collect()))
    }
}

/// Returns the command for an edit. A plain command is shorter than [`Command::Edit`], and a plain removal works under
/// any rules, so also on a full disk that has kept a cluster from the newest.
pub(in crate::service) fn command(edit: Edit) -> Command {
    let (mut owner, mut if_taken) = (None, IfTaken::Replace);
    for term in &edit.terms {
        match (term, &edit.action) {
            (Term::Owner(text), _) => owner = Some(text.clone()),
            (Term::Absent, Action::Register { .. }) => if_taken = IfTaken::Refuse,
            // A removal of an absent name removes nothing, whatever its terms are.
            (Term::Present, Action::Remove) => {}
            _ => return Command::Edit(edit),
        }
    }
    let name = edit.name;
    match (edit.action, owner) {
        (Action::Register { uri, tags }, None) => Command::Register {
            name,
            uri,
            tags,
            if_taken,
        },
        (Action::Register { uri, tags }, Some(owner)) => Command::RegisterOwn {
            name,
            uri,
            tags,
            if_taken,
            owner,
        },
        (Action::Remove, None) => Command::Remove { name },
        (Action::Remove, Some(owner)) => Command::RemoveOwn {
            names: vec![name],
            owner,
        },
    }
}
