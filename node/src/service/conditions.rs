//! Changes of one name that may have a condition: [`Term`]s, which are checked where the change is applied.

use hearth_storage::{Action, Command, Edit, IfTaken, Name, Refusal, Reply, Term};

use super::changes::Plan;
use super::{
    Caller, Change, Changed, NAME_SERVER, NameRecord, Registration, Service, ServiceError,
};

impl Service {
    /// Registers a name as [`Self::change`] does if it meets the `condition`, and returns the record that this registration
    /// wrote. The name server's own name has none, and so counts as taken.
    ///
    /// # Errors
    /// Those of [`Self::change`]; [`ServiceError::Unmet`] only if there is no other.
    pub(crate) async fn register(
        &self,
        caller: &Caller,
        mut new: Registration,
        condition: Vec<Term>,
    ) -> Result<NameRecord, ServiceError> {
        let name = new.name.clone();
        if name == NAME_SERVER {
            new.if_taken = IfTaken::Refuse;
        }
        let (if_taken, change) = (new.if_taken, Change::Register(new));
        let audited = self.audited(caller, || change.deed());
        let registering = async {
            let Plan::Write(command, _) = self.plan(caller, change)? else {
                return Err(ServiceError::NameTaken(name));
            };
            let command = with_condition(command, condition)?;
            match self.replica.register(command, self.deadline()).await? {
                Ok(entry) => Ok(self.record((name, entry), self.revisions())),
                Err(Refusal::NotOwner) => Err(self.refuse_foreign(caller, &name)),
                Err(Refusal::NameTaken { .. }) if if_taken == IfTaken::Refuse => {
                    Err(ServiceError::NameTaken(name))
                }
                Err(_) => Err(ServiceError::Unmet(name)),
            }
        };
        let result = registering.await;
        audited.end(&result);
        result
    }

    /// Removes a name as [`Self::change`] does if it meets the `condition`. A name that is not registered needs to meet none.
    ///
    /// # Errors
    /// Those of [`Self::change`]; [`ServiceError::Unmet`] only if there is no other.
    pub(crate) async fn remove_name(
        &self,
        caller: &Caller,
        name: Name,
        condition: Vec<Term>,
    ) -> Result<Changed, ServiceError> {
        let change = Change::Remove(name.clone());
        let audited = self.audited(caller, || change.deed());
        let removing = async {
            let Plan::Write(command, then) = self.plan(caller, change)? else {
                return Ok(Changed::Removed(0));
            };
            let command = with_condition(command, condition)?;
            match self.replica.write(command, self.deadline()).await? {
                Reply::Refused(Refusal::Unmet | Refusal::NameTaken { .. }) => {
                    Err(ServiceError::Unmet(name))
                }
                reply => self.finish(caller, then, reply),
            }
        };
        let result = removing.await;
        audited.end_change(&result);
        result
    }
}

/// Adds a condition to the registration or removal of one name. An [`Edit`] needs newer rules in the whole cluster, so it is
/// used only if no older command has the same effect.
fn with_condition(mut command: Command, condition: Vec<Term>) -> Result<Command, ServiceError> {
    match (&mut command, &condition[..]) {
        (_, []) | (Command::Remove { .. } | Command::RemoveOwn { .. }, [Term::Present]) => {
            return Ok(command);
        }
        (
            Command::Register { if_taken, .. } | Command::RegisterOwn { if_taken, .. },
            [Term::Absent],
        ) => {
            *if_taken = IfTaken::Refuse;
            return Ok(command);
        }
        _ => {}
    }
    let owner = command.owner().map(|owner| Term::Owner(owner.to_owned()));
    let (name, action, if_taken) = match command {
        Command::Register {
            name,
            uri,
            tags,
            if_taken,
        }
        | Command::RegisterOwn {
            name,
            uri,
            tags,
            if_taken,
            ..
        } => (name, Action::Register { uri, tags }, if_taken),
        Command::Remove { name } => (name, Action::Remove, IfTaken::Replace),
        Command::RemoveOwn { mut names, .. } if names.len() == 1 => {
            (names.remove(0), Action::Remove, IfTaken::Replace)
        }
        _ => return Err(ServiceError::refused("this change cannot have a condition")),
    };
    // The refusals that the command has without the condition come first.
    let absent = (if_taken == IfTaken::Refuse).then_some(Term::Absent);
    let terms = absent.into_iter().chain(owner).chain(condition).collect();
    Ok(Command::Edit(Edit {
        name,
        action,
        terms,
    }))
}
