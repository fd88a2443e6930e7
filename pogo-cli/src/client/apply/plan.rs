//! The result of `pogo apply` and `pogo rollback`, as JSON and as text.

use std::collections::{BTreeMap, BTreeSet};

use pogo::{ChildId, ChildSpec};
use serde::Serialize;

use super::diff::{self, Change};
use crate::{
    client::{
        outcome::is_unknown_outcome,
        printing::names,
        rollout::{
            cluster::{Failure, Report, Unrunnable},
            watch::{FailedChild, Outcome},
        },
    },
    kinds::command::next_due_times,
    text::{SpecFiles, printable},
};

/// The number of due times that a dry run shows for each schedule.
const DUE_TIMES: usize = 3;

/// The planned or completed changes.
#[derive(Debug, Default, Serialize)]
pub(super) struct Plan {
    pub(super) dry_run: bool,
    pub(super) created: Vec<ChildId>,
    pub(super) changed: Vec<ChildId>,
    pub(super) stopped: Vec<ChildId>,
    pub(super) unchanged: Vec<ChildId>,
    refused: Vec<Failure>,
    /// Changes that may have been applied.
    unknown: Vec<Failure>,
    pub(super) warnings: Vec<Unrunnable>,
    /// The children that would have been stopped if nothing had gone wrong.
    pub(super) not_pruned: Vec<ChildId>,
    /// The child that ended the deploy or the wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failed: Option<FailedChild>,
    /// The children that another command has changed or stopped, which ended the deploy or the wait.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) superseded: Vec<ChildId>,
    pub(super) rolled_back: Vec<ChildId>,
    /// The children that a rollback has left as they are, and why.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) not_rolled_back: BTreeMap<ChildId, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    diffs: BTreeMap<ChildId, Vec<Change>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    due_times: BTreeMap<ChildId, Vec<String>>,
}

impl Plan {
    pub(super) fn new(report: &Report, files: &SpecFiles, mut warnings: Vec<Unrunnable>) -> Self {
        let [created, changed, unchanged] = [&report.created, &report.changed, &report.unchanged]
            .map(|ids| {
                let mut ids = ids.clone();
                ids.sort();
                ids
            });

        let done = report.finished.iter().filter(|id| unchanged.binary_search(id).is_ok());
        let not_run: BTreeSet<_> =
            done.chain(report.failed.iter().map(|failure| &failure.id)).collect();
        warnings.retain(|warning| !not_run.contains(&warning.id));

        let mut plan = Self { created, changed, unchanged, warnings, ..Self::default() };
        plan.record_failures(report.failed.clone());
        for Unrunnable { id, reason } in &mut plan.warnings {
            add_location(reason, id, files);
        }
        for Failure { id, error, .. } in &mut plan.refused {
            add_location(error, id, files);
        }
        plan
    }

    /// Adds the details of a dry run.
    pub(super) fn preview<'a>(
        &mut self,
        previous: &[ChildSpec],
        specs: impl IntoIterator<Item = &'a ChildSpec>,
    ) {
        self.dry_run = true;

        let previous: BTreeMap<_, _> = previous.iter().map(|spec| (&spec.id, spec)).collect();
        for spec in specs {
            if let Some(old) = previous.get(&spec.id) {
                self.diffs.insert(spec.id.clone(), diff::between(old, spec));
            }
            let times = next_due_times(spec, DUE_TIMES);
            if !times.is_empty() {
                self.due_times.insert(spec.id.clone(), times);
            }
        }

        for failure in &self.refused {
            self.due_times.remove(&failure.id);
        }
    }

    pub(super) fn is_success(&self) -> bool {
        self.refused.is_empty()
            && self.unknown.is_empty()
            && self.not_pruned.is_empty()
            && self.failed.is_none()
            && self.superseded.is_empty()
            && self.not_rolled_back.is_empty()
    }

    pub(super) fn record_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Healthy => {}
            Outcome::Failed(child) => self.failed = Some(child),
            Outcome::Superseded(ids) => self.superseded = ids,
        }
    }

    /// Adds the result of a request.
    pub(super) fn record_changes(&mut self, report: Report) {
        self.created.extend(report.created);
        self.changed.extend(report.changed);
        self.stopped.extend(report.stopped);
        self.record_failures(report.failed);
    }

    /// Adds the result of the rollback that has followed this deploy.
    pub(super) fn record_rollback(&mut self, rollback: Self) {
        let undone: BTreeSet<_> = rollback.changed_ids().collect();
        self.created.retain(|id| !undone.contains(id));
        self.changed.retain(|id| !undone.contains(id));
        self.rolled_back.extend(rollback.changed_ids().cloned());
        self.refused.extend(rollback.refused);
        self.unknown.extend(rollback.unknown);
        self.superseded.extend(rollback.superseded);
        self.not_rolled_back.extend(rollback.not_rolled_back);
    }

    fn changed_ids(&self) -> impl Iterator<Item = &ChildId> {
        self.created.iter().chain(&self.changed).chain(&self.stopped)
    }

    /// Describes the confirmed changes so far.
    pub(super) fn progress(&self) -> String {
        let ids: Vec<_> = self.changed_ids().cloned().collect();
        if ids.is_empty() {
            "no confirmed change".to_owned()
        } else {
            format!("changing {}", names(&ids))
        }
    }

    /// Records the failed changes and removes them from the lists of successful changes.
    pub(super) fn record_failures(&mut self, failures: Vec<Failure>) {
        let not_done: BTreeSet<&ChildId> = failures.iter().map(|failure| &failure.id).collect();
        for list in [&mut self.created, &mut self.changed, &mut self.stopped] {
            list.retain(|id| !not_done.contains(id));
        }

        for failure in failures {
            let list = if is_unknown_outcome(&failure.code) {
                &mut self.unknown
            } else {
                &mut self.refused
            };
            list.push(failure);
        }
    }

    pub(super) fn to_text(&self) -> String {
        let mut lines = self.change_lines();
        lines.extend(
            self.due_times
                .iter()
                .map(|(id, times)| format!("{id} is next due at {}", times.join(", "))),
        );

        let refused = if self.dry_run { "would be refused" } else { "was refused" };
        for (what, failures) in [(refused, &self.refused), ("was not confirmed", &self.unknown)] {
            let line = |failure: &Failure| format!("{} {what}: {}", failure.id, failure.error);
            lines.extend(failures.iter().map(line));
        }
        let left = if self.dry_run { "would not be" } else { "was not" };
        lines.extend(
            self.not_rolled_back.iter().map(|(id, why)| format!("{id} {left} rolled back: {why}")),
        );

        lines.extend(self.failed.iter().flat_map(FailedChild::lines));
        if !self.superseded.is_empty() {
            lines.push(format!(
                "superseded: another command has changed or stopped {}, so this command has ended and \
                 leaves the children as they are",
                names(&self.superseded)
            ));
        }
        if !self.not_pruned.is_empty() {
            lines.push(format!(
                "not pruned because of the problems above: {}",
                names(&self.not_pruned)
            ));
        }

        lines.push(self.summary());
        lines.iter().map(|line| printable(line) + "\n").collect()
    }

    fn summary(&self) -> String {
        let always = [
            (self.created.len(), "created"),
            (self.changed.len(), "changed"),
            (self.stopped.len(), "stopped"),
            (self.unchanged.len(), "unchanged"),
        ];
        let problems = [
            (self.rolled_back.len(), "rolled back"),
            (self.not_rolled_back.len(), "not rolled back"),
            (self.refused.len(), "refused"),
            (self.unknown.len(), "not confirmed"),
        ];

        let counts = always.into_iter().chain(problems.into_iter().filter(|(count, _)| *count > 0));
        let parts: Vec<_> = counts.map(|(count, what)| format!("{count} {what}")).collect();
        parts.join(", ") + if self.dry_run { " (dry run: nothing was changed)" } else { "" }
    }

    fn change_lines(&self) -> Vec<String> {
        let would = if self.dry_run { "would be " } else { "" };
        let mut lines = Vec::new();
        let mut changes_above = None;
        for (what, ids) in [
            ("created", &self.created),
            ("changed", &self.changed),
            ("stopped", &self.stopped),
            ("rolled back", &self.rolled_back),
        ] {
            for id in ids {
                let changes = self.diffs.get(id).filter(|changes| !changes.is_empty());
                if changes.is_some() && changes == changes_above {
                    lines.push(format!("{id} {would}{what} in the same way"));
                } else {
                    lines.push(format!("{id} {would}{what}"));
                    lines.extend(changes.into_iter().flatten().map(|change| format!("  {change}")));
                }
                changes_above = changes;
            }
        }
        lines
    }
}

/// Appends the file, line and key to an agent's error about a spec.
fn add_location(error: &mut String, id: &ChildId, files: &SpecFiles) {
    let Some(source) = files.sources.get(id) else { return };
    // This position is in the JSON that the agent received, not in the file.
    if let Some((cause, rest)) = error.rsplit_once(" at line 1 column ") {
        *error = [cause, rest.trim_start_matches(|c: char| c.is_ascii_digit())].concat();
    }
    *error = format!("{error} ({}: {})", source.path().display(), source.locate(error));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_outcome_is_listed_apart_from_refusals() {
        let failures = [("a", "unavailable"), ("b", "unknown_outcome")].map(|(id, code)| Failure {
            id: id.parse().unwrap(),
            error: "cause".to_owned(),
            code: code.to_owned(),
        });
        let mut plan = Plan::default();
        plan.record_failures(failures.into());
        assert!(plan.to_text().starts_with("a was refused: cause\nb was not confirmed: cause\n"));
        assert!(plan.to_text().ends_with("0 unchanged, 1 refused, 1 not confirmed\n"));
    }
}
