//! The plan of `cluster apply`: the planner's actions, once all hosts have passed the checks that come before any change.

use hearth_cli::MemberStatus;

use super::actions::Actions;
use super::cluster_checks::{self, Findings};
use super::consent::{Question, unknown_changes};
use crate::nsctl::failure::{Failure, refused};
use crate::nsctl::setup::observe::inspection::Inspection;
use crate::nsctl::setup::observe::record::PULL_HINT;
use crate::nsctl::setup::observe::state::HostState;
use crate::nsctl::setup::observe::survey::Survey;
use crate::nsctl::setup::render::update::RenderedCluster;
use crate::nsctl::setup::spec::host::Host;

/// Everything that a run of `apply` has decided.
pub(crate) struct ApplyPlan<'a> {
    pub(crate) rendered: &'a RenderedCluster,
    pub(crate) survey: &'a Survey<'a>,
    pub(crate) actions: Actions,
    /// The members that have lost their data. They are removed first, and their hosts then join anew.
    pub(crate) lost_members: Vec<LostMember<'a>>,
    /// Warnings about the hosts and their network. The rendered cluster has those about the files.
    pub(crate) warnings: Vec<String>,
    /// Sentences about what the hosts have, and this copy of the cluster's directory has never known.
    pub(crate) unknown_changes: Vec<String>,
}

/// A member whose host has an empty data directory.
pub(crate) struct LostMember<'a> {
    pub(crate) host: &'a Host,
    pub(crate) member: &'a MemberStatus,
}

impl<'a> ApplyPlan<'a> {
    /// Makes the plan, or fails with every reason for changing no host. `rejoin` is true if `--rejoin` was given.
    pub(crate) fn new(
        rendered: &'a RenderedCluster,
        survey: &'a Survey<'a>,
        rejoin: bool,
    ) -> Result<Self, Failure> {
        let actions = Actions::new(survey.states.clone(), survey.is_address_taken());
        let Findings { refusals, warnings } =
            cluster_checks::check(rendered, survey, &actions, rejoin);
        if !refusals.is_empty() {
            return Err(refusal(refusals, survey.behind_warning.as_deref()));
        }
        // Without `rejoin`, such a member has caused a refusal.
        let mut lost_members = Vec::new();
        for inspection in &survey.inspections {
            if let Some(member) = inspection.member_without_data() {
                let host = inspection.host();
                lost_members.push(LostMember { host, member });
            }
        }
        Ok(Self {
            rendered,
            survey,
            actions,
            lost_members,
            warnings,
            unknown_changes: unknown_changes(&rendered.root, survey),
        })
    }

    /// Returns the inspected hosts that stay in the cluster, each with its state.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = (&Inspection<'a>, &HostState)> {
        self.survey.inspections.iter().zip(&self.survey.states)
    }

    /// Returns true if the run may overwrite one of the `unknown_changes`.
    pub(crate) fn replaces_unknown(&self) -> bool {
        !self.unknown_changes.is_empty() && !self.actions.is_empty()
    }

    /// Returns what a person must agree to before any host is changed.
    pub(crate) fn questions(&self) -> Vec<Question> {
        let mut questions = Vec::new();
        if self.replaces_unknown() {
            questions.push(Question::replacement(&self.unknown_changes));
        }
        let leaving = self.survey.leaving.iter().filter_map(|left| left.member);
        let lost = self.lost_members.iter().map(|lost| lost.member);
        questions.extend(leaving.chain(lost).map(Question::removal));
        questions
    }

    /// Returns true if the playbook has anything to do on the hosts.
    pub(crate) fn has_work(&self) -> bool {
        // Even without an action, a voter may need its first record, or the package of keepalived while the address is taken.
        // A copy that is behind does neither, because nothing asks the person before that.
        let is_unprepared =
            |voter: &Inspection<'_>| voter.facts.last_run.is_none() || voter.lacks_keepalived();
        let prepares =
            self.survey.behind_warning.is_none() && self.survey.voters().any(is_unprepared);
        prepares || !self.actions.is_empty()
    }
}

/// Lists the refusals. If this copy of the directory is `behind`, that comes first, because it may have caused them all.
fn refusal(mut lines: Vec<String>, behind: Option<&str>) -> Failure {
    let mut hint = "mend that, and run the command again";
    if let Some(behind) = behind {
        lines.insert(0, behind.to_owned());
        hint = PULL_HINT;
    }
    let reason = format!("no host was changed:\n  {}", lines.join("\n  "));
    refused(reason, hint)
}
