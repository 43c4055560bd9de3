//! A sole founder forms a cluster whenever it starts without data. Once other voters have joined it, it must join them instead.
//! The directories do not tell when that is: the plan may list those voters before the founder has ever run.

use std::path::Path;

use hearth_cli::ClusterStatus;

use crate::nsctl::setup::observe::views::{AdminClient, Views};
use crate::nsctl::setup::render::update::Lab;

impl Lab {
    /// Returns true if a host would form a cluster alone, although the plan has other voters.
    fn has_sole_founder(&self) -> bool {
        let is_sole = self.hosts.written().any(|it| it.1.founders().len() == 1);
        is_sole && self.hosts.voters().count() > 1
    }

    /// Returns true if such a founder's cluster has grown.
    pub(crate) fn has_outgrown_founder(&self, status: &ClusterStatus) -> bool {
        self.has_sole_founder() && status.members.iter().filter(|it| it.voter).count() > 1
    }

    /// Makes it an ordinary voter in that case, and returns true.
    pub(crate) fn retire_founder(&mut self, views: &Views) -> bool {
        let has_grown = (views.all.iter()).any(|it| self.has_outgrown_founder(&it.status));
        for member in &mut self.hosts.members {
            member.is_founder &= !has_grown;
        }
        has_grown
    }

    /// Does that after asking the voters. Asks nobody unless there is a sole founder.
    pub(crate) async fn follow_growth(&mut self, out: &Path) -> bool {
        match self.has_sole_founder().then(|| AdminClient::new(out)) {
            Some(Ok(client)) => self.retire_founder(&client.ask().await),
            _ => false,
        }
    }
}
