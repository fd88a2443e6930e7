//! Applies the lists of a plan with `Supervisor::apply_set`, and informs the oracle of any list's changes (R33).
//!
//! After the faults have healed, the newest list is applied again, unless the process that completed it still runs.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{ChildId, Kind, MemberName},
    node::{Declaration, ListRequest},
};
use pogo_runtime::{ApplyError, ApplyReport, Supervisor};

use super::{World, clients::Action, events::Process};
use crate::{
    invariant::Violation,
    observation::Observation,
    plan::{ChildPlan, KIND, Op, Plan},
};

/// The name of the only set in a plan.
const SET: &str = "app";

/// The lists of a plan.
#[derive(Debug, Default)]
pub(super) struct Lists {
    /// The children that any list names.
    children: BTreeSet<ChildId>,
    revisions: BTreeMap<u32, (Vec<ChildId>, ChildPlan)>,
    /// The calls in progress, with their revisions.
    calls: Vec<(Process, u32)>,
    /// The processes that have completed the newest list.
    completed: BTreeSet<Process>,
    /// The highest revision that an application has written to each of its sets.
    written: BTreeMap<String, u64>,
}

impl Lists {
    pub(super) fn new(plan: &Plan) -> Self {
        let lists = plan.ops.iter().filter(|(_, op)| matches!(op, Op::Apply { .. }));
        let children = lists.filter_map(|(_, op)| op.specs()).flat_map(|(ids, _)| ids.to_vec());
        Self { children: children.collect(), ..Self::default() }
    }

    /// Stops applying the newest list again, because every member has its result.
    pub(super) fn finish(&mut self) {
        self.revisions.clear();
    }

    /// Records a write of an application's list. Returns whether a newer list of its set has been written before.
    fn note_write(&mut self, list: &Declaration) -> bool {
        // The fields are private, but their stored form is stable.
        let list = serde_json::to_value(list).unwrap_or_default();
        let Some(set) = list.get("set") else { return false };
        let Some(revision) = list.get("revision").and_then(serde_json::Value::as_u64) else {
            return false;
        };

        let highest = self.written.entry(set.to_string()).or_default();
        *highest = revision.max(*highest);
        revision < *highest
    }

    fn newest(&self) -> Option<u32> {
        self.revisions.keys().next_back().copied()
    }

    /// Returns the result of a list for each child of the set. An unknown list may prune any of them.
    fn changes(&self, revision: Option<u32>) -> Vec<(ChildId, Option<ChildPlan>)> {
        let list = revision.and_then(|it| self.revisions.get(&it));
        let plan_of = |child| list.filter(|(ids, _)| ids.contains(child)).map(|(_, plan)| *plan);
        self.children.iter().map(|it| (it.clone(), plan_of(it))).collect()
    }
}

impl World {
    pub(super) fn apply_list(
        &mut self,
        via: &MemberName,
        revision: u32,
        children: Vec<ChildId>,
        plan: ChildPlan,
    ) {
        let list = (children, plan);
        let is_newest = self.lists.newest() < Some(revision);
        if *self.lists.revisions.entry(revision).or_insert_with(|| list.clone()) != list {
            return;
        }
        if is_newest {
            self.lists.children.extend(list.0);
            self.lists.completed.clear();
            self.oracle.declare(self.lists.changes(Some(revision)));
        }
        self.begin_list(via, revision);
    }

    fn begin_list(&mut self, via: &MemberName, revision: u32) -> Option<()> {
        let host = self.live_from(via)?;
        let kind = Kind::new(KIND).ok()?;
        let (children, plan) = self.lists.revisions.get(&revision)?;
        let spec = |id: &ChildId| self.options.with_rule(plan.spec(id.clone(), kind.clone()));
        let specs: Vec<_> = children.iter().map(spec).collect();
        let (process, _) = self.process(&host)?;
        self.lists.calls.push((process.clone(), revision));
        let apply =
            async move |member: Supervisor<()>| member.apply_set(SET, revision.into(), specs).await;
        self.run_task(&host, apply, move |world, result| world.end_list(process, revision, result));
        Some(())
    }

    fn end_list(
        &mut self,
        process: Process,
        revision: u32,
        result: Result<ApplyReport, ApplyError>,
    ) {
        self.lists.calls.extract_if(.., |(by, it)| *by == process && *it == revision).next();
        let Ok(report) = result else { return };
        if report.superseded_by.is_some() {
            self.observe(&Observation::ListSuperseded);
        }
        if self.lists.newest() == Some(revision) {
            self.lists.completed.insert(process);
        } else if !(report.created.is_empty() && report.changed.is_empty()) {
            self.observe(&Observation::OlderListWritten);
        }
    }

    /// Returns the changes of the lists that `host` is applying. Once a manifest is stored, any member may make them (R34).
    pub(super) fn list_changes(&self, host: &MemberName) -> Vec<(ChildId, Option<ChildPlan>)> {
        if self.application.is_some() {
            return self.lists.changes(None);
        }
        let process = self.process(host).map(|(process, _)| process);
        let calls = self.lists.calls.iter().filter(|(it, _)| Some(it) == process.as_ref());
        calls.flat_map(|(_, revision)| self.lists.changes(Some(*revision))).collect()
    }

    /// Returns the changes of a request in the order of its results, followed by those of the manifest that comes next.
    pub(super) fn list_actions(&mut self, host: &MemberName, request: &ListRequest) -> Vec<Action> {
        let mut changes: Vec<_> = match request {
            ListRequest::Declare(_, specs) => {
                specs.iter().map(|it| (it.id.clone(), Some(ChildPlan::of_spec(it)))).collect()
            }
            ListRequest::Prune(_, children) => {
                children.iter().map(|it| (it.clone(), None)).collect()
            }
            _ => Vec::new(),
        };
        if let ListRequest::Declare(list, _) | ListRequest::Prune(list, _) = request
            && self.application.is_some()
        {
            let is_outdated = self.lists.note_write(list);
            for (child, _) in &changes {
                self.oracle.note_listed(child, is_outdated);
            }
        }

        // An application's list may be empty, so that it prunes without writing a spec first.
        if matches!(request, ListRequest::Declare(..)) || self.application.is_some() {
            changes.extend(self.list_changes(host).into_iter().filter(|(_, plan)| plan.is_none()));
        }
        for (child, _) in &changes {
            self.lists.children.insert(child.clone());
            if self.application.is_some() {
                self.oracle.mark_copy(child);
            }
        }
        changes.into_iter().map(|(child, plan)| Action::Listed(child, plan)).collect()
    }

    /// Returns the newest revision, unless a live process has completed it.
    fn incomplete_revision(&self) -> Option<u32> {
        let mut live = self.expected_hosts().filter_map(|it| self.process(it));
        self.lists
            .newest()
            .filter(|_| !live.any(|(process, _)| self.lists.completed.contains(&process)))
    }

    /// Applies the newest list again if no live process has completed it or is applying it.
    pub(super) fn repeat_newest_list(&mut self) {
        let Some(revision) = self.incomplete_revision() else { return };
        let is_applying = |(process, _)| self.lists.calls.contains(&(process, revision));
        let is_begun = self.expected_hosts().filter_map(|it| self.process(it)).any(is_applying);
        let via = self.expected_hosts().next().filter(|_| !is_begun).cloned();
        via.and_then(|via| self.begin_list(&via, revision));
    }

    /// Checks that the newest list has been applied, and that no other operation of a supervisor is in progress.
    pub(super) fn check_operations_finished(&self) -> Result<(), Violation> {
        // A child may have crashed the last member (R11).
        let what = if self.incomplete_revision().is_some() && !self.picture.hosts.is_empty() {
            "no member has finished applying the newest list"
        } else if self
            .expected_hosts()
            .filter_map(|it| self.process(it))
            .any(|(_, up)| up.has_tasks())
        {
            "a list, snapshot or choice of state is still in progress"
        } else {
            return Ok(());
        };
        Err(Violation { law: "L6 answers", child: None, what: what.to_owned() })
    }
}
