//! How many voters may fail, and which ones may be stopped.

use hearth_raft::{Condition, Conditions, MemberInfo};

use super::{Survey, serves_linearizable_reads};

/// A set of voters as a bit mask. Bit `n` stands for the voter at position `n` of [`Survey::voters`].
type VoterSet = u32;

impl Survey {
    /// Returns the number of voters that may fail, whichever they are, if all connections break as well.
    pub(super) fn may_fail(&self) -> usize {
        let quorums = self.working_quorums(Conditions::can_take_writes, None);
        // The failure of a set of voters is an outage if each working quorum has one of them.
        let is_outage = |failed: &VoterSet| quorums.iter().all(|quorum| quorum & failed != 0);
        let smallest_outage = self
            .voter_sets()
            .filter(is_outage)
            .map(VoterSet::count_ones)
            .min();
        let mut fatal_count = smallest_outage.unwrap_or_default() as usize;
        // So is the failure of all voters that can hold the floating address.
        if let Some(holder_count) = self.possible_holder_count() {
            fatal_count = fatal_count.min(holder_count);
        }
        fatal_count.saturating_sub(1)
    }

    /// Returns true if the cluster works as well without this voter.
    pub(super) fn may_stop(&self, voter: &MemberInfo) -> bool {
        if self.is_ready(voter) || self.protected_leader() == Some(voter) {
            self.may_stop_serving_voter(voter)
        } else {
            self.may_stop_unready_voter(voter)
        }
    }

    /// A voter that serves may stop if the others have a working quorum, and can take the floating address.
    fn may_stop_serving_voter(&self, voter: &MemberInfo) -> bool {
        let must_keep_writes = self.has_quorum_of(Conditions::can_take_writes)
            || self.conditions_match(voter, Conditions::can_take_writes);
        // If most disks are nearly full, registrations fail already. Then it is enough that lookups and removals go on.
        let requirement: fn(&Conditions) -> bool = if must_keep_writes {
            Conditions::can_take_writes
        } else {
            serves_linearizable_reads
        };
        let quorums_without_it = self.working_quorums(requirement, Some(voter.id));
        !quorums_without_it.is_empty() && !self.is_only_possible_holder(voter)
    }

    /// A voter that is dead, behind or broken serves no client, but the others may still depend on it.
    fn may_stop_unready_voter(&self, voter: &MemberInfo) -> bool {
        if !self.conditions_match(voter, Conditions::needs_repair) {
            // Keep it while the others have no majority: it may be about to catch up, and to complete one.
            return self.has_quorum_of(serves_linearizable_reads) && self.leader().is_some();
        }
        // A broken voter still acknowledges heartbeats. Keep it only if the leader needs those to answer lookups.
        let other_count = self
            .connected_voters()
            .filter(|other| *other != voter)
            .count();
        self.protected_leader().is_none() || other_count >= self.quorum()
    }

    /// Returns the leader if its lookups are worth keeping. It answers them even with a hung disk, while a majority
    /// acknowledges its heartbeats.
    ///
    /// Of one or two voters none can be spared, so there this would block each repair for good.
    fn protected_leader(&self) -> Option<&MemberInfo> {
        if self.voters().count() <= 2 {
            return None;
        }
        let leader = self.leader()?;
        self.connected_voters().find(|voter| voter.id == leader)
    }

    /// Returns the voters that have answered, and are not cut off from the leader.
    fn connected_voters(&self) -> impl Iterator<Item = &MemberInfo> {
        let is_connected = |conditions: &Conditions| !conditions.has(&[Condition::CutOff]);
        self.voters()
            .filter(move |voter| self.conditions_match(voter, is_connected))
    }

    /// Returns true if the conditions of a majority of the voters match `predicate`.
    fn has_quorum_of(&self, predicate: fn(&Conditions) -> bool) -> bool {
        let matching = self
            .voters()
            .filter(|voter| self.conditions_match(voter, predicate));
        matching.count() >= self.quorum()
    }

    /// Returns all subsets of the voters. A cluster has at most nine voters, so there are at most 512.
    fn voter_sets(&self) -> std::ops::Range<VoterSet> {
        0..1 << self.voters().count()
    }

    fn members_of(&self, set: VoterSet) -> Vec<&MemberInfo> {
        self.voters()
            .enumerate()
            .filter(|(position, _)| set & (1 << position) != 0)
            .map(|(_, voter)| voter)
            .collect()
    }

    /// Returns the smallest majorities that would work if all connections broke, without the voter `excluded`. Each member
    /// meets `requirement`, has passed the probe of its disk, and can open a new connection to each other member.
    fn working_quorums(
        &self,
        requirement: fn(&Conditions) -> bool,
        excluded: Option<u64>,
    ) -> Vec<VoterSet> {
        let is_included = |voter: &MemberInfo| Some(voter.id) != excluded;
        // No quorum is sure to work if such a voter may win the next election.
        let risks_unreachable_leader = self
            .reachable_voters()
            .any(|voter| is_included(voter) && self.could_become_unreachable_leader(voter));
        if risks_unreachable_leader {
            return Vec::new();
        }
        let is_working_quorum = |set: &VoterSet| {
            let members = self.members_of(*set);
            let works = |voter: &&MemberInfo| {
                let reaches =
                    |to: &&MemberInfo| to == voter || self.connection_probe(voter, to).works();
                is_included(voter)
                    && self.conditions_match(voter, requirement)
                    && self.disk_probe(voter).works()
                    && members.iter().all(reaches)
            };
            members.len() == self.quorum() && members.iter().all(works)
        };
        self.voter_sets().filter(is_working_quorum).collect()
    }

    /// Returns true if `voter` reaches enough voters to win an election, while as many cannot connect to it. These could
    /// not forward their clients' calls to that leader.
    fn could_become_unreachable_leader(&self, voter: &MemberInfo) -> bool {
        let others = || self.reachable_voters().filter(|other| other.id != voter.id);
        let outbound_working_count = others()
            .filter(|to| self.connection_probe(voter, to).works())
            .count();
        let inbound_failed_count = others()
            .filter(|from| self.connection_probe(from, voter).error().is_some())
            .count();
        // It has its own vote.
        let votes_needed = self.quorum() - 1;
        outbound_working_count >= votes_needed && inbound_failed_count >= votes_needed
    }
}

#[cfg(test)]
#[path = "margin_test.rs"]
mod tests;
