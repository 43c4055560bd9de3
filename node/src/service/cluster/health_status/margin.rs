//! How many voters may fail, and which ones may be stopped.

use hearth_raft::{Condition, Conditions, MemberInfo};

use super::Survey;
use crate::service::cluster::probes::Outcome;

impl Survey {
    /// Returns the number of voters that may fail, whichever they are, if all connections break as well.
    pub(super) fn may_fail(&self) -> usize {
        let majorities = self.majorities(Conditions::can_take_writes, None);
        let is_fatal = |dead: &u32| majorities.iter().all(|set| set & dead != 0);
        let fewest = self.sets().filter(is_fatal).map(u32::count_ones).min();
        let fewest = fewest.unwrap_or_default() as usize;
        let holder_count = self.possible_holder_count().unwrap_or(fewest);
        fewest.min(holder_count).saturating_sub(1)
    }

    /// Returns true if the cluster works as well without this voter.
    pub(super) fn may_stop(&self, voter: &MemberInfo) -> bool {
        let serves: fn(&Conditions) -> bool = |it| it.serves_clients(false);
        let half = self.voters().count() / 2;
        let has_majority = |test| self.voters().filter(|it| self.is(it, test)).count() > half;
        let is_spare = |test| !self.majorities(test, Some(voter.id)).is_empty();
        let writes = Conditions::can_take_writes;
        // With hung disks, a leader still answers lookups while a majority answers its heartbeats.
        let is_heard = |it: &&MemberInfo| self.is(it, |it| !it.has(&[Condition::CutOff]));
        let mut heard = self.voters().filter(is_heard);
        let leader = heard.find(|it| Some(it.id) == self.leader() && self.voters().count() > 2);
        if !self.is(voter, serves) && leader != Some(voter) {
            let others = self.voters().filter(is_heard).filter(|it| *it != voter);
            // Without a majority, one that only lags may be about to complete it.
            return match self.is(voter, Conditions::needs_repair) {
                true => leader.is_none() || others.count() > half,
                false => has_majority(serves) && self.leader().is_some(),
            };
        }
        // If most disks are nearly full, there are only lookups and removals to keep.
        let needs_writes = has_majority(writes) || self.is(voter, writes);
        is_spare(if needs_writes { writes } else { serves }) && !self.is_only_possible_holder(voter)
    }

    /// Returns all sets of voters, as masks. A cluster has at most nine.
    fn sets(&self) -> std::ops::Range<u32> {
        0..1 << self.voters().count()
    }

    /// Returns the majorities without the voter `absent` whose members pass the test and their probes.
    fn majorities(&self, test: fn(&Conditions) -> bool, absent: Option<u64>) -> Vec<u32> {
        let is_there = |voter: &MemberInfo| Some(voter.id) != absent;
        if (self.answering()).any(|it| is_there(it) && self.could_lead_unreached(it)) {
            return Vec::new();
        }
        let can_serve = |set: &u32| {
            let all = self.voters().enumerate();
            let set = Vec::from_iter(all.filter(|it| set >> it.0 & 1 == 1).map(|it| it.1));
            let counts = |one: &&MemberInfo| {
                let reaches = |to: &&MemberInfo| to == one || self.connection(one, to).works();
                is_there(one)
                    && self.is(one, test)
                    && self.disk(one).works()
                    && set.iter().all(reaches)
            };
            set.len() == self.voters().count() / 2 + 1 && set.iter().all(counts)
        };
        self.sets().filter(can_serve).collect()
    }

    /// Returns true if `voter` can win an election, although many voters could not forward their clients' calls to it.
    fn could_lead_unreached(&self, voter: &MemberInfo) -> bool {
        let others = || self.answering().filter(|it| it.id != voter.id);
        let called = others().filter(|to| self.connection(voter, to).works());
        let barred = others().map(|from| self.connection(from, voter));
        let half = self.voters().count() / 2;
        called.count() >= half && barred.filter_map(Outcome::error).count() >= half
    }
}

#[cfg(test)]
#[path = "margin_test.rs"]
mod tests;
