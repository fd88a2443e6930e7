//! What the probe, `pogo wait` and `pogo status` read from the published verdicts.

use super::{predecessors::fault_of, verdict_of};
use crate::{
    id::{MemberName, SetName},
    node::{Inspect, Node, cluster::Member, wire::TrialStage},
};

/// A sign of a broken release.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RolloutProblem {
    /// The member that has the fault or has applied the list.
    pub member: MemberName,
    /// The category: `rejecting` or `failing-list`.
    pub status: &'static str,
    /// The cause and the remedy.
    pub reason: String,
    /// Whether a rolling update must stop. If not, the update may be the repair.
    pub halts: bool,
}

impl Inspect<'_> {
    /// Returns the stage of this member's trial.
    pub const fn trial_stage(self) -> TrialStage {
        self.node().rollout.trial.stage()
    }

    /// Returns the stage that decides the readiness probe. A process that has been ready for a minute counts as proven.
    pub const fn probe_stage(&self) -> TrialStage {
        self.node().rollout.trial.probe_stage()
    }

    /// Returns the problems of all members, sorted by name.
    pub fn rollout_problems(&self) -> Vec<RolloutProblem> {
        let node = self.node();
        let mut problems = Vec::new();

        for member in node.members.iter() {
            problems.extend(fault_problem(member));
            problems.extend(list_problems(node, member));
        }

        problems.sort_by(|one, other| one.member.cmp(&other.member));
        problems
    }
}

fn fault_problem(member: &Member) -> Option<RolloutProblem> {
    let is_dismissed = member.keeps() && !member.failures.probation;
    let fault = fault_of(member).filter(|_| !is_dismissed)?;

    Some(RolloutProblem {
        member: member.info.id.name.clone(),
        status: "rejecting",
        reason: format!("{}. Roll this member back, repair it, or cordon it", fault.description),
        halts: fault.has_earlier_witness,
    })
}

fn list_problems(node: &Node, writer: &Member) -> impl Iterator<Item = RolloutProblem> {
    let lists = verdict_of(writer).into_iter().flat_map(|it| &it.failing_lists);

    lists.map(move |(set, child)| RolloutProblem {
        member: writer.info.id.name.clone(),
        status: "failing-list",
        reason: format!(
            "all children that its list for the set {set} has changed now fail, such as {child}. Roll the release back"
        ),
        halts: !has_other_list(node, writer, set),
    })
}

/// Returns whether this member's list differs from the writer's, as in a rollback.
fn has_other_list(node: &Node, writer: &Member, set: &SetName) -> bool {
    let theirs = writer.record.as_ref().and_then(|it| it.lists.get(set));
    let declares_other = node.config.declared_lists.get(set).is_some_and(|it| Some(it) != theirs);

    declares_other || node.own_lists.proposals().contains_key(set)
}
