//! Decides whether two failures show the same bug.

use pogo_core::{id::ChildId, spec::Exclusivity};
use pogo_sim::{
    invariant::Violation,
    plan::{ChildPlan, Plan},
};

/// The number of leading words of a violation message to compare.
const WORDS: usize = 2;

/// The properties of a failure that shrinking must preserve.
#[derive(Debug)]
pub(super) struct FailureSignature {
    law: &'static str,
    message_prefix: Vec<String>,
    subject: Option<Subject>,
}

/// The properties of the child affected by a violation.
#[derive(Debug, PartialEq, Eq)]
struct Subject {
    /// Whether the plan starts this child. The harness also starts children of its own.
    is_asked_for: bool,
    is_strict: bool,
    /// Whether all of the child's specs describe a child that keeps running.
    is_healthy: bool,
}

impl FailureSignature {
    pub(super) fn new(plan: &Plan, violation: &Violation) -> Self {
        let subject = violation.child.as_ref().map(|child| Subject::new(plan, child));
        Self { law: violation.law, message_prefix: message_prefix(violation), subject }
    }

    /// Returns whether `run` produces the same failure for `plan`.
    pub(super) fn holds(&self, plan: &Plan, run: impl FnOnce() -> Option<Violation>) -> bool {
        let Some(violation) = run() else { return false };
        let same = Self::new(plan, &violation);
        self.law == same.law
            && self.message_prefix == same.message_prefix
            && self.subject == same.subject
    }
}

impl Subject {
    fn new(plan: &Plan, child: &ChildId) -> Self {
        let asked: Vec<&ChildPlan> = plan
            .ops
            .iter()
            .filter_map(|(_, op)| op.specs())
            .filter_map(|(children, plan)| children.contains(child).then_some(plan))
            .collect();
        Self {
            is_asked_for: !asked.is_empty(),
            is_strict: asked
                .iter()
                .any(|it| it.exclusivity.unwrap_or(plan.options.mode) == Exclusivity::Strict),
            is_healthy: asked.iter().all(|plan| plan.is_healthy()),
        }
    }
}

/// Returns the first words of the violation message, ignoring names and numbers.
fn message_prefix(violation: &Violation) -> Vec<String> {
    let words = violation.what.split_whitespace();
    let plain = words.map(|word| word.trim_end_matches([',', ':', ';', '.']));
    let plain = plain.filter(|word| word.chars().all(char::is_alphabetic) && *word != "and");
    plain.take(WORDS).map(str::to_owned).collect()
}
