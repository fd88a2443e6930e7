//! Clients that apply lists to a declared set, in the steps of `Supervisor::apply_set` (R33).
//!
//! A client reads the manifest again if its write is not acknowledged, and gives up at any other error.
//! After the faults have healed, the newest list is applied again, unless the
//! process that completed it still runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use pogo_core::{
    id::{ChildId, Kind, MemberName},
    membership::PutOutcome,
    node::{Answer, Declaration, ListRequest, MembershipRequest, Reply, Started},
    record::Stamp,
    spec::ChildSpec,
};

use super::{
    World,
    backend::spec_key,
    clients::{Action, Attempt},
    direct_requests::{Continuation, is_ambiguous},
    events::Process,
    manifest,
};
use crate::{
    invariant::Violation,
    observation::Observation,
    plan::{BackendKind, ChildPlan, KIND, Op, Plan},
};

/// One revision of the set.
#[derive(Debug)]
pub(super) struct List {
    revision: u32,
    children: Vec<ChildId>,
    plan: ChildPlan,
    /// The children that only other lists name.
    others: Vec<ChildId>,
    specs: Vec<Arc<ChildSpec>>,
    declaration: Arc<Declaration>,
}

impl List {
    /// Returns the result of this list for each child of the set.
    pub(super) fn changes(&self) -> Vec<(ChildId, Option<ChildPlan>)> {
        let listed = self.children.iter().map(|it| (it.clone(), Some(self.plan)));
        listed.chain(self.others.iter().map(|it| (it.clone(), None))).collect()
    }
}

/// A call of `apply_set` in progress.
#[derive(Debug)]
pub(super) struct Apply {
    list: Arc<List>,
    has_written_specs: bool,
}

/// A node request of such a call.
#[derive(Clone)]
pub(crate) struct ListStep {
    pub(super) list: Arc<List>,
    pub(super) request: ListRequest,
    has_written_specs: bool,
}

impl ListStep {
    /// Returns the children that this request writes, and their behaviour.
    pub(super) fn changes(&self) -> (&[ChildId], Option<ChildPlan>) {
        match &self.request {
            ListRequest::Declare(..) => (&self.list.children, Some(self.list.plan)),
            ListRequest::Prune(_, children) => (children, None),
            _ => (&[], None),
        }
    }
}

impl fmt::Debug for ListStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {}, {:?}", self.list.revision, self.changes())
    }
}

/// The lists of a plan.
#[derive(Debug)]
pub(super) struct Lists {
    /// The children that any list of the plan names.
    children: BTreeSet<ChildId>,
    applied: BTreeMap<u32, Arc<List>>,
    /// The processes that have begun to apply the newest list, and whether they have finished.
    progress: BTreeMap<Process, bool>,
}

impl Lists {
    pub(super) fn new(plan: &Plan) -> Self {
        let lists = plan.ops.iter().filter(|(_, op)| matches!(op, Op::Apply { .. }));
        let children = lists.filter_map(|(_, op)| op.specs()).flat_map(|(ids, _)| ids.to_vec());
        Self { children: children.collect(), applied: BTreeMap::new(), progress: BTreeMap::new() }
    }

    /// Stops applying the newest list again, because every member has its result.
    pub(super) fn finish(&mut self) {
        self.applied.clear();
    }

    fn is_newest(&self, list: &List) -> bool {
        self.applied.keys().next_back() == Some(&list.revision)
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
        let Some(list) = self.new_list(revision, children, plan) else { return };
        if let Some(known) = self.lists.applied.get(&revision) {
            if (&known.children, known.plan) != (&list.children, plan) {
                return;
            }
        } else {
            self.lists.applied.insert(revision, Arc::clone(&list));
            if self.lists.is_newest(&list) {
                self.lists.progress.clear();
                self.oracle.declare(list.changes());
            }
        }
        self.begin_list(via, list);
    }

    fn new_list(
        &self,
        revision: u32,
        children: Vec<ChildId>,
        plan: ChildPlan,
    ) -> Option<Arc<List>> {
        let kind = Kind::new(KIND).ok()?;
        let spec =
            |id: &ChildId| Arc::new(self.options.with_rule(plan.spec(id.clone(), kind.clone())));
        let declaration = serde_json::json!({ "set": manifest::SET, "revision": revision });
        Some(Arc::new(List {
            revision,
            plan,
            others: self
                .lists
                .children
                .iter()
                .filter(|it| !children.contains(it))
                .cloned()
                .collect(),
            specs: children.iter().map(spec).collect(),
            declaration: Arc::new(serde_json::from_value(declaration).ok()?),
            children,
        }))
    }

    fn begin_list(&mut self, via: &MemberName, list: Arc<List>) {
        let Some((process, _)) = self.live_from(via).and_then(|it| self.process(&it)) else {
            return;
        };
        if self.lists.is_newest(&list) {
            self.lists.progress.entry(process.clone()).or_default();
        }
        self.read_manifest(&process.host, Apply { list, has_written_specs: false });
    }

    /// Reads the manifest. On a central store, the first read includes the listed specs.
    fn read_manifest(&mut self, host: &MemberName, apply: Apply) {
        let mut keys = vec![manifest::key()];
        if !apply.has_written_specs && self.options.backend != BackendKind::Gossip {
            keys.extend(apply.list.children.iter().map(spec_key));
        }
        self.send_direct(host, MembershipRequest::Get(keys), Continuation::List(apply));
    }

    /// Continues after the backend has responded to a read or to the write of a manifest.
    pub(super) fn on_list_response(
        &mut self,
        host: &MemberName,
        apply: Apply,
        request: MembershipRequest,
        answer: Answer,
    ) {
        match (request, answer) {
            (MembershipRequest::Get(keys), Answer::Got(records)) => {
                let found = keys.into_iter().zip(records).filter_map(|(key, it)| Some((key, it?)));
                self.ask_for_list(host, apply, ListRequest::Merge(found.collect()));
            }
            (_, Answer::Put(outcomes)) if outcomes == [PutOutcome::Applied] => {
                self.write_children(host, apply);
            }
            (MembershipRequest::Put(_), answer)
                if matches!(answer, Answer::Put(_)) || is_ambiguous(&answer) =>
            {
                self.read_manifest(host, apply);
            }
            _ => self.end_list(host, &apply.list, false),
        }
    }

    /// Continues after the node has replied.
    pub(super) fn continue_list(&mut self, host: &MemberName, step: ListStep, reply: &Reply) {
        let apply = Apply { list: step.list, has_written_specs: step.has_written_specs };
        match (step.request, reply) {
            (ListRequest::Merge(records), Reply::Member(Ok(()))) => {
                let stored = records.first().filter(|(key, _)| *key == manifest::key());
                self.store_manifest(host, apply, stored.map(|(_, record)| record.stamp));
            }
            (_, Reply::Started(results)) if results.iter().all(Result::is_ok) => {
                if !self.lists.is_newest(&apply.list)
                    && results.iter().any(|it| matches!(it, Ok(Started::Accepted)))
                {
                    self.observe(&Observation::OlderListWritten);
                }
                self.read_manifest(host, Apply { has_written_specs: true, ..apply });
            }
            (_, Reply::TerminatedMany(results)) => {
                self.end_list(host, &apply.list, results.iter().all(Result::is_ok));
            }
            _ => self.end_list(host, &apply.list, false),
        }
    }

    fn store_manifest(&mut self, host: &MemberName, apply: Apply, stored: Option<Stamp>) {
        let List { revision, others, specs, .. } = &*apply.list;
        // The manifest must not stop a child before the specs are stored.
        let prunes =
            apply.has_written_specs || others.iter().all(|it| self.plan_at(host, it).is_none());
        let known = stored.map(manifest::rank_of);
        if known > Some(manifest::rank(*revision, true)) {
            self.observe(&Observation::ListSuperseded);
        } else if known >= Some(manifest::rank(*revision, prunes)) {
            self.write_children(host, apply);
        } else if let Some(put) = manifest::put(*revision, prunes, specs, stored) {
            self.send_direct(host, MembershipRequest::Put(vec![put]), Continuation::List(apply));
        }
    }

    /// Writes the specs or, if they are stored, prunes the other children.
    fn write_children(&mut self, host: &MemberName, apply: Apply) {
        let declaration = Arc::clone(&apply.list.declaration);
        let request = if apply.has_written_specs {
            for child in &apply.list.others {
                self.observe(&Observation::Pruning(child.clone()));
            }
            ListRequest::Prune(declaration, apply.list.others.clone())
        } else {
            ListRequest::Declare(declaration, apply.list.specs.clone())
        };
        self.ask_for_list(host, apply, request);
    }

    fn ask_for_list(&mut self, host: &MemberName, apply: Apply, request: ListRequest) {
        let step =
            ListStep { list: apply.list, request, has_written_specs: apply.has_written_specs };
        self.ask_of(host, Attempt { action: Action::List(Box::new(step)), tries: 0 });
    }

    fn end_list(&mut self, host: &MemberName, list: &List, is_complete: bool) {
        let Some((process, _)) = self.process(host).filter(|_| self.lists.is_newest(list)) else {
            return;
        };
        if self.lists.progress.remove(&process) == Some(true) || is_complete {
            self.lists.progress.insert(process, true);
        }
    }

    /// Returns whether a live process has completed the newest list, or `None` if none has begun to apply it.
    fn list_progress(&self) -> Option<bool> {
        let live = self.expected_hosts().filter_map(|it| self.process(it));
        live.filter_map(|(process, _)| self.lists.progress.get(&process).copied()).max()
    }

    /// Applies the newest list again if no live process has completed it or is applying it.
    pub(super) fn repeat_newest_list(&mut self) {
        let newest =
            self.lists.applied.values().next_back().filter(|_| self.list_progress().is_none());
        let via = self.expected_hosts().next();
        if let Some((list, via)) = newest.cloned().zip(via.cloned()) {
            self.begin_list(&via, list);
        }
    }

    pub(super) fn check_list_applied(&self) -> Result<(), Violation> {
        // A child may have crashed the last member (R11).
        let is_needed = !self.lists.applied.is_empty() && !self.picture.hosts.is_empty();
        if !is_needed || self.list_progress() == Some(true) {
            return Ok(());
        }
        let what = "no member has finished applying the newest list".to_owned();
        Err(Violation { law: "L6 answers", child: None, what })
    }
}
