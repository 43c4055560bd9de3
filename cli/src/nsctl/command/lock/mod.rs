//! The `lock` command: a standby for programs that know nothing of Hearth.

mod options;
mod platform;

pub(crate) use self::options::Lock;
pub(crate) use self::platform::run_helper;
use crate::nsctl::failure::{Failure, invalid};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::platform::check_lock;
use crate::nsctl::session::Session;

impl Lock {
    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        check_lock(std::env::consts::OS)?;
        self.check_name()?;
        platform::run(&self, session).await.map(Outcome::Exited)
    }

    /// Refuses `lock -- python dome.py`, as with an empty variable for the name. It would lock `python` and run `dome.py`.
    fn check_name(&self) -> Result<(), Failure> {
        let after_dashes = std::env::args_os().skip_while(|it| it != "--").skip(1);
        match after_dashes.count() > self.command.len() {
            true => Err(invalid(
                "the name is missing before --",
                "write nsctl lock NAME -- COMMAND",
            )),
            false => Ok(()),
        }
    }
}
