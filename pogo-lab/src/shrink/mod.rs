//! Shrinks a failing plan while preserving its failure.
//!
//! The shrinker removes operations, children and members, then simplifies options, behaviours and
//! times. It edits the plan's text, so new operations need no support here. A candidate must
//! violate the same invariant for the same kind of child; otherwise it may show a different bug.

mod editable_plan;
mod failure_signature;

use std::{collections::BTreeSet, time::Duration};

use pogo_sim::{
    invariant::Violation,
    plan::Plan,
    runner::{Case, Failure},
};

use self::{editable_plan::Draft, failure_signature::FailureSignature};

/// The default time limit for shrinking a plan.
pub(crate) const BUDGET: Duration = Duration::from_secs(5);

/// Shrinks the plan of `failure` while it violates the same invariant for the same kind of child.
///
/// Returns `None` if the plan alone does not reproduce the failure.
pub(crate) fn shrunk(failure: &Failure, is_over: &mut dyn FnMut() -> bool) -> Option<Failure> {
    if !failure.is_in_plan() {
        return None;
    }

    let case = |plan: &Plan| Case {
        plan: plan.clone(),
        scenario: failure.scenario,
        mode: failure.mode,
        check: None,
    };
    let mut breaks = |plan: &Plan| match case(plan).run_caught(false) {
        Ok(outcome) => outcome.violation.map(|(_, violation)| violation),
        Err(violation) => Some(violation),
    };

    let plan = shrink(&failure.plan, &failure.violation, &mut breaks, is_over);
    Failure::of(case(&plan), case(&plan).run_caught(false))
}

/// Returns a minimized version of `plan` that still fails like `violation`.
///
/// `run` executes a candidate and returns its violation. Shrinking stops early once `is_over`
/// returns `true`.
fn shrink(
    plan: &Plan,
    violation: &Violation,
    run: &mut dyn FnMut(&Plan) -> Option<Violation>,
    is_over: &mut dyn FnMut() -> bool,
) -> Plan {
    let signature = FailureSignature::new(plan, violation);
    let draft = Draft::new(plan);
    let mut shrinker = Shrinker { draft, signature, run, is_over };
    loop {
        let before = shrinker.draft.clone();
        shrinker.drop_lines();
        shrinker.drop_names();
        shrinker.merge_names();
        shrinker.drop_settings();
        shrinker.halve_values();
        if shrinker.draft == before || (shrinker.is_over)() {
            break;
        }
    }
    // Only drafts that parse are accepted, so the fallback is not expected to be used.
    shrinker.draft.plan().unwrap_or_else(|| plan.clone())
}

struct Shrinker<'a> {
    draft: Draft,
    signature: FailureSignature,
    run: &'a mut dyn FnMut(&Plan) -> Option<Violation>,
    is_over: &'a mut dyn FnMut() -> bool,
}

impl Shrinker<'_> {
    /// Adopts `draft` if it differs from the current one and fails in the same way.
    fn accept(&mut self, draft: Draft) -> bool {
        if draft == self.draft || (self.is_over)() {
            return false;
        }
        let Some(plan) = draft.plan() else { return false };
        if !self.signature.holds(&plan, || (self.run)(&plan)) {
            return false;
        }
        self.draft = draft;
        true
    }

    /// Removes operations in chunks of decreasing size (delta debugging).
    fn drop_lines(&mut self) {
        let mut size = self.draft.lines.len().div_ceil(2);
        while size > 0 {
            let mut from = 0;
            while from < self.draft.lines.len() {
                let mut draft = self.draft.clone();
                let to = (from + size).min(draft.lines.len());
                draft.lines.drain(from..to);
                if !self.accept(draft) {
                    from += size;
                }
            }
            size /= 2;
        }
    }

    /// Removes members and children with their operations, in chunks of decreasing size.
    fn drop_names(&mut self) {
        let mut size = self.draft.names().len().div_ceil(2);
        while size > 0 {
            let mut from = 0;
            loop {
                let names: Vec<String> = self.draft.names().into_iter().collect();
                let Some(rest) = names.get(from..).filter(|rest| !rest.is_empty()) else { break };
                let gone: BTreeSet<&str> = rest.iter().take(size).map(String::as_str).collect();
                if !self.accept(self.draft.without(&gone)) {
                    from += size;
                }
            }
            size /= 2;
        }
    }

    /// Tries to replace each member or child with another, to reduce the number of names.
    fn merge_names(&mut self) {
        for name in self.draft.names().into_iter().rev() {
            for other in self.draft.names() {
                let alike =
                    editable_plan::stem(&other) == editable_plan::stem(&name) && other < name;
                if alike && self.accept(self.draft.renamed(&name, &other)) {
                    break;
                }
            }
        }
    }

    /// Removes options and child behaviour settings that the failure does not need.
    fn drop_settings(&mut self) {
        let mut at = 0;
        while at < self.draft.options.len() {
            let mut draft = self.draft.clone();
            draft.options.remove(at);
            if !self.accept(draft) {
                at += 1;
            }
        }
        for at in 0..self.draft.lines.len() {
            let mut word = 0;
            while let Some(line) = self.draft.lines.get(at).filter(|it| word < it.words.len()) {
                // Only `key=value` words are optional. The others name the operation and its
                // targets.
                let is_behaviour = line.words.get(word).is_some_and(|word| word.contains('='));
                let plainer = line.without_word(word);
                if !is_behaviour || !self.accept(self.draft.with_line(at, plainer)) {
                    word += 1;
                }
            }
        }
    }

    /// Repeatedly halves the gaps between operations, durations and probabilities.
    fn halve_values(&mut self) {
        while self.accept(self.draft.halved()) {}
        for at in 0..self.draft.lines.len() {
            while self.accept(self.draft.sooner(at)) {}
            let words = self.draft.lines.get(at).map_or(0, |line| line.words.len());
            for word in 0..words {
                while let Some(halved) = self.draft.lines.get(at).and_then(|it| it.halved(word)) {
                    if !self.accept(self.draft.with_line(at, halved)) {
                        break;
                    }
                }
            }
        }
        for at in 0..self.draft.options.len() {
            while let Some(halved) = self.draft.with_half_option(at) {
                if !self.accept(halved) {
                    break;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
