//! Executes starts, replacements, restarts and terminations. The changes of one child run in
//! request order, and each is retried until the backend acknowledges it (R3).

use std::{collections::VecDeque, sync::Arc};

use super::in_flight::{Change, Found, OpenChange};
use crate::{
    history::SpecPosition,
    id::ChildId,
    membership::{Expect, MembershipError, Put, Role},
    node::{
        Event, Node, Reply, RequestError, StartChildError, StartMode, Started, Terminated,
        child::Child,
        features::{entities, singletons},
        register::{self, Desired, Intent, Transition, Writer},
        send_queue::{ChangeId, Lookup, Purpose},
        wire::{SpecRecord, spec_key},
    },
    record::{Record, Stage, Stamp, Version},
    spec::{ChildSpec, Resolution, SpecError},
};

/// The next step of a change.
pub(super) enum Next {
    Read,
    /// Write this spec, or a tombstone.
    Write(Option<Arc<ChildSpec>>),
    /// Write the known record again, to make sure that it is replicated.
    Repeat(Record),
    Finish(Reply),
}

impl Node {
    pub(super) fn begin_change(&mut self, id: ChangeId, change: Change) {
        self.requests.window.take(&change);
        let child = id.child.clone();
        if matches!(change, Change::Start { mode: StartMode::Initial, .. }) {
            self.requests.initial.insert(child.clone());
            self.pin_initial_tombstone(&child);
        }

        let open = OpenChange {
            id,
            change,
            in_flight: false,
            may_have_applied: false,
            found: None,
            is_read_incomplete: false,
            is_repeat: false,
            shared: None,
            written: None,
        };
        let queue = self.requests.changes.entry(child.clone());
        queue.or_insert_with(|| VecDeque::with_capacity(1)).push_back(open);

        self.advance(&child);
    }

    /// Resumes the pending changes once the session is live again.
    pub(in crate::node) fn resume_changes(&mut self) {
        let mut ids: Vec<_> = self.requests.changes.keys().cloned().collect();
        ids.sort();
        for id in ids {
            self.advance(&id);
        }
    }

    /// Advances a child's pending changes until one must wait for the backend.
    pub(super) fn advance(&mut self, child: &ChildId) {
        while self.session.is_live() {
            let Some(open) = self.first_change(child).filter(|open| !open.in_flight) else {
                return;
            };

            let id = open.id.clone();
            match self.next_durable_step(open) {
                Next::Finish(reply) => {
                    self.emit_initial_differs(child);
                    self.finish_first(&id, reply);
                }
                Next::Read => {
                    self.send_queue.get(spec_key(child), Lookup::Change(id));
                    self.set_in_flight(child);
                }
                Next::Repeat(record) => self.repeat(&id, record),
                Next::Write(spec) => match self.write_spec(&id, spec.as_ref()) {
                    Some(refused) => self.finish_first(&id, refused),
                    None => self.set_in_flight(child),
                },
            }
        }
    }

    pub(super) fn first_change(&self, child: &ChildId) -> Option<&OpenChange> {
        self.requests.changes.get(child).and_then(VecDeque::front)
    }

    /// Emits `InitialDiffers` if an initial child's spec differs from the existing one, which is
    /// kept (R20).
    fn emit_initial_differs(&mut self, id: &ChildId) {
        let Some(open) = self.first_change(id) else { return };
        let Change::Start { spec, mode: StartMode::Initial } = &open.change else { return };
        let present = self.children.get(id).and_then(|child| child.present(&self.members));
        if present.is_some_and(|present| present != spec) {
            self.emit_event(Event::InitialDiffers { id: id.clone() });
        }
    }

    /// Returns the next step, replicating the known record before a reply that relies on it.
    ///
    /// Without a central store, this member may have the only copy: its write was never
    /// acknowledged, or the other replicas have failed. "Already present" or "not found" would then
    /// not be durable (R3).
    fn next_durable_step(&self, open: &OpenChange) -> Next {
        if !open.may_have_applied
            && let Err(refusal) = self.check_shards(&open.id.child, &open.change)
        {
            return Next::Finish(open.change.failed(refusal));
        }

        let next = self.with_resolved_mode(&open.change, self.next_step(open));
        let Next::Finish(reply) = &next else { return next };
        if self.session.has_compare_and_set() || !confirms_state(&open.change, reply) {
            return next;
        }

        // A live writer has a second copy. However, an abandoned local write may have superseded
        // the record, and only writing again reveals that.
        let is_held = |stamp: &Stamp| {
            let author = stamp.version.author;
            author != self.boot
                && self.members.is_active(author)
                && [author, self.boot]
                    .into_iter()
                    .all(|boot| self.members.role(boot) != Role::Client)
                && !self.send_queue.has_given_up_writes()
        };
        let Some(known) = self.known_stamp(&open.id.child) else { return next };
        if is_held(&known) || open.shared.is_some_and(|shared| shared >= known) {
            return next;
        }

        self.children.spec_record(&open.id.child).map_or(next, Next::Repeat)
    }

    /// Resolves the mode just before its write. The members and the child's record may have changed since the request.
    fn with_resolved_mode(&self, change: &Change, next: Next) -> Next {
        let Next::Write(Some(spec)) = &next else { return next };
        if !spec.needs_resolution()
            || matches!(change, Change::SwitchMode(_) | Change::Transition(_))
        {
            return next;
        }

        let resolved = if spec.is_singleton() {
            singletons::resolve(self, ChildSpec::clone(spec))
        } else if spec.resolved_exclusivity() == entities::implied_mode(self, spec) {
            return next;
        } else {
            self.check_spec(ChildSpec::clone(spec), true)
        };
        match resolved {
            Ok(spec) => Next::Write(Some(Arc::new(spec))),
            Err(_) if matches!(change, Change::Restart) => next,
            Err(refusal) => Next::Finish(Reply::Started(vec![Err(refusal)])),
        }
    }

    pub(super) fn known_stamp(&self, id: &ChildId) -> Option<Stamp> {
        Some(self.children.get(id)?.desired()?.stamp())
    }

    fn repeat(&mut self, id: &ChangeId, record: Record) {
        let put = Put { key: spec_key(&id.child), record, expect: Expect::Newer };
        self.send_queue.put(put, Purpose::Change(id.clone()));
        self.set_in_flight(&id.child);

        if let Some(open) = self.current(id) {
            open.is_repeat = true;
        }
    }

    fn next_step(&self, open: &OpenChange) -> Next {
        let child = self.children.get(&open.id.child);
        let must_read = self.session.has_compare_and_set() && open.found.is_none();
        let present = child.and_then(|child| child.present(&self.members));

        // A list never runs or forgets its finished job, so a client must be able to.
        let declared =
            || child?.desired().filter(|desired| desired.declaration().is_some())?.written_spec();
        let is_manual = matches!(open.change, Change::Terminate | Change::Restart);
        let present = if is_manual { present.or_else(declared) } else { present };

        match (&open.change, present) {
            (Change::Start { spec, mode }, present) => {
                let known = child.and_then(Child::desired).map(Desired::stamp);
                // If the store has lost the record, another member may restore a newer one (R3,
                // R15).
                let is_lost = open.found.is_some_and(|Found(found)| found < known);
                self.next_start_step(spec, *mode, known.is_some(), present, must_read, is_lost)
            }
            (Change::Check { .. }, _) if must_read => Next::Read,
            (Change::Check { spec, mode }, present) => {
                let known = child.and_then(Child::desired).is_some();
                match self.next_start_step(spec, *mode, known, present, false, false) {
                    finish @ Next::Finish(_) => finish,
                    Next::Read | Next::Write(_) | Next::Repeat(_) => {
                        Next::Finish(Reply::Started(vec![Ok(Started::Accepted)]))
                    }
                }
            }
            (Change::Transition(transition), present) => {
                self.next_transition_step(open, *transition, present)
            }
            (Change::Declare { spec, list }, _) => self.next_declare_step(spec, list),
            (Change::Prune(list), _) => self.next_prune_step(&open.id.child, list),
            (Change::Terminate, Some(_)) => Next::Write(None),
            (Change::Terminate, None)
                if open.is_read_incomplete || child.is_some_and(is_pruned_with_state) =>
            {
                Next::Write(None)
            }
            // Stopping a failed child dismisses its failure (R4).
            (Change::Terminate, None)
                if child.and_then(|child| self.final_failure(child)).is_some() =>
            {
                Next::Write(None)
            }
            // The local copy may lag, so query the backend before replying "not found".
            (Change::Terminate | Change::Restart, None) if open.found.is_none() => Next::Read,
            (Change::Terminate, None) => Next::Finish(Reply::Terminated(Ok(Terminated::NotFound))),
            (Change::Restart, Some(spec)) => Next::Write(Some(Arc::clone(spec))),
            (Change::SwitchMode(mode), Some(spec))
                if spec.needs_resolution() && spec.resolved_exclusivity() != Some(*mode) =>
            {
                let resolution = Resolution(Some(*mode));
                Next::Write(Some(Arc::new(ChildSpec { resolution, ..ChildSpec::clone(spec) })))
            }
            (Change::Restart, None) | (Change::SwitchMode(_), _) => {
                Next::Finish(Reply::Exists(Ok(false)))
            }
        }
    }

    fn next_start_step(
        &self,
        spec: &Arc<ChildSpec>,
        mode: StartMode,
        known: bool,
        present: Option<&Arc<ChildSpec>>,
        must_read: bool,
        is_lost: bool,
    ) -> Next {
        let finish = |result| Next::Finish(Reply::Started(vec![result]));
        let write = || Next::Write(Some(Arc::clone(spec)));
        let same = present.is_some_and(|present| self.members.is_same_spec(present, spec));
        let info = || self.child_info(&spec.id);

        match mode {
            StartMode::Initial if known => match info() {
                Some(info) => finish(Ok(Started::AlreadyPresent(info))),
                None => finish(Ok(Started::NotWanted)),
            },
            // The store is authoritative, and the local copy may be stale.
            _ if known
                && must_read
                && (same || matches!(mode, StartMode::Start | StartMode::OnDemand)) =>
            {
                Next::Read
            }
            _ if same && is_lost => write(),
            _ if same => match info() {
                Some(info) => finish(Ok(Started::AlreadyPresent(info))),
                None => write(),
            },
            StartMode::Start | StartMode::OnDemand => match present.and_then(|_| info()) {
                Some(info) => finish(Err(StartChildError::Conflict {
                    id: spec.id.clone(),
                    present: Box::new(info),
                })),
                None => write(),
            },
            StartMode::Replace if present.is_none() && must_read => Next::Read,
            StartMode::Replace if present.is_none() => {
                finish(Err(StartChildError::NotFound { id: spec.id.clone() }))
            }
            StartMode::Replace | StartMode::StartOrReplace | StartMode::Initial => write(),
        }
    }

    /// Queues the write of a spec or tombstone. Returns an error reply if the spec cannot be
    /// encoded.
    fn write_spec(&mut self, id: &ChangeId, spec: Option<&Arc<ChildSpec>>) -> Option<Reply> {
        let child = &id.child;
        let time = self.generators.hlc.tick(self.now.wall);
        let known = self.known_stamp(child);
        let open = self.first_change(child)?;
        let entry = self.children.get(child);

        let is_declared = matches!(&open.change, Change::Prune(list)
            if list.set.as_ref().is_some_and(|set| self.config.declared_lists.contains_key(set)));
        let writer = Writer {
            boot: self.boot,
            time,
            lists_child: self.requests.initial.contains(child) || is_declared,
            is_outranked: open.found.is_some_and(|Found(found)| found > known),
            prior_grace: spec.and_then(|spec| self.prior_grace(child, spec)),
            previous_end: entry.and_then(|child| self.previous_end(child)),
        };
        let intent = intent_of(&open.change, spec);
        let is_wake = matches!(
            open.change,
            Change::Start { mode: StartMode::OnDemand, .. } | Change::Transition(Transition::Wake)
        );

        let (record, value) = match register::write(intent, entry.and_then(Child::desired), &writer)
        {
            Ok(written) => written,
            Err(garbage) => {
                let refusal = SpecError::ArgsNotJson { reason: garbage.to_string() };
                return Some(Reply::Started(vec![Err(refusal.into())]));
            }
        };

        let found = self.current(id).and_then(|open| {
            let value = value.filter(SpecRecord::round_trips);
            open.written = value.map(|value| (record.stamp.version, value));
            open.found
        });

        let stored = found.map_or(known, |Found(found)| found);
        let expect = match stored {
            _ if !self.session.has_compare_and_set() => Expect::Newer,
            Some(stamp) => Expect::Exactly(stamp),
            None => Expect::Absent,
        };

        let put = Put { key: spec_key(child), record, expect };
        if is_wake && self.session.has_compare_and_set() {
            self.send_queue.put_wake(put, Purpose::Change(id.clone()));
        } else {
            self.send_queue.put(put, Purpose::Change(id.clone()));
        }
        None
    }

    /// Makes the tombstone of one of this member's initial children permanent. The member that wrote it may
    /// not have known that the child is an initial child.
    pub(in crate::node) fn pin_initial_tombstone(&mut self, id: &ChildId) {
        if self.requests.initial.contains(id)
            && let Some(desired) = self.children.get(id).and_then(Child::desired)
            && desired.written_spec().is_none()
            && desired.stamp().stage != Stage::Done
            && let Some(record) =
                self.children.get(id).and_then(|child| child.staged_record(Stage::Done))
        {
            self.send_queue.put_in_background(spec_key(id), record);
        }
    }

    /// Returns the end of the life before the one that a new spec record of `child` belongs to (R9).
    fn previous_end(&self, child: &Child) -> Option<SpecPosition> {
        let life = child.life();
        if child.has_ended(&self.members) { Some(life.at) } else { life.after }
    }

    /// Returns the value of this member's pending write of `version`, to avoid decoding it again.
    pub(in crate::node) fn being_written(
        &self,
        id: &ChildId,
        version: Version,
    ) -> Option<SpecRecord> {
        let (written, value) = self.first_change(id)?.written.as_ref()?;
        (*written == version).then(|| value.clone())
    }

    fn set_in_flight(&mut self, child: &ChildId) {
        if let Some(open) = self.requests.changes.get_mut(child).and_then(VecDeque::front_mut) {
            open.in_flight = true;
        }
    }

    /// Removes a child's first pending change and records its result.
    fn finish_first(&mut self, id: &ChangeId, reply: Reply) {
        let Some(queue) = self.requests.changes.get_mut(&id.child) else { return };
        let Some(open) = queue.pop_front() else { return };
        if queue.is_empty() {
            self.requests.changes.swap_remove(&id.child);
        }
        self.requests.window.free(&open.change);

        let reply = self.unknown_if_written(&open, reply);
        self.note_progress(id.request);

        if matches!(open.change, Change::Check { .. })
            && let Some(request) = self.requests.open.get_mut(&id.request)
        {
            request.unchecked -= 1;
            if matches!(&reply, Reply::Started(results) if results.iter().all(Result::is_ok)) {
                // The start that follows the check provides the result.
                return;
            }
        }

        self.finish(id.request, id.slot, reply);
    }

    /// Returns the change if it is first in its child's queue.
    pub(super) fn current(&mut self, id: &ChangeId) -> Option<&mut OpenChange> {
        let open = self.requests.changes.get_mut(&id.child)?.front_mut()?;
        (open.id == *id).then_some(open)
    }

    pub(in crate::node) fn on_change_written(&mut self, id: &ChangeId, stamp: Stamp) {
        let Some(open) = self.current(id) else { return };
        if open.is_repeat {
            open.is_repeat = false;
            open.in_flight = false;
            open.shared = Some(stamp);
            return self.advance(&id.child);
        }

        let reply = match &open.change {
            Change::Start { .. } | Change::Declare { .. } => {
                Reply::Started(vec![Ok(Started::Accepted)])
            }
            Change::Check { .. } => {
                return self.emit_event(Event::bug("a read-only check wrote a record"));
            }
            Change::Terminate | Change::Prune(_) => Reply::Terminated(Ok(Terminated::Accepted)),
            Change::Restart | Change::Transition(_) | Change::SwitchMode(_) => {
                Reply::Exists(Ok(true))
            }
        };

        if self.has_lost_to_older_list(id, stamp) {
            return self.on_change_read(id, self.known_stamp(&id.child));
        }
        self.finish_first(id, reply);
        self.advance(&id.child);
    }

    /// Re-evaluates a change after the backend's current record has been read and merged.
    pub(in crate::node) fn on_change_read(&mut self, id: &ChangeId, found: Option<Stamp>) {
        let known = self.known_stamp(&id.child);
        let Some(open) = self.current(id) else { return };
        if open.is_repeat && found > known {
            // The stored record is newer but cannot be decoded, so repeating the known one
            // would never succeed.
            open.shared = found;
        }

        open.is_repeat = false;
        open.in_flight = false;
        open.found = Some(Found(found));
        self.advance(&id.child);
    }

    /// Handles a read that did not reach every member. A termination then writes a tombstone
    /// anyway, in case an unreachable member has the child (R3). Returns whether the change
    /// continues without the read.
    pub(in crate::node) fn on_change_unreadable(&mut self, id: &ChangeId) -> bool {
        // Backends without compare-and-set replicate the records among the members.
        let is_kept_by_members = !self.session.has_compare_and_set();
        let Some(open) = self.current(id) else { return false };
        if !is_kept_by_members || !matches!(open.change, Change::Terminate) {
            return false;
        }

        open.is_read_incomplete = true;
        self.on_change_read(id, None);
        true
    }

    pub(in crate::node) fn on_change_refused(&mut self, id: &ChangeId, error: &MembershipError) {
        let known = self.known_stamp(&id.child);
        let is_own = known.is_some_and(|stamp| stamp.version.is_by(self.boot));
        let Some(open) = self.current(id) else { return };
        if open.is_repeat && !is_own {
            // The record came from another member, so it has been replicated and the reply can rely
            // on it. This member's own record might exist nowhere else.
            open.is_repeat = false;
            open.in_flight = false;
            open.shared = known;
            return self.advance(&id.child);
        }

        let reply = open.change.failed(RequestError::Refused(error.clone()));
        self.finish_first(id, reply);
        self.advance(&id.child);
    }
}

fn intent_of<'a>(change: &'a Change, spec: Option<&'a Arc<ChildSpec>>) -> Intent<'a> {
    let put = match change {
        Change::Terminate => return Intent::Stop,
        Change::Prune(list) => return Intent::Prune(list),
        Change::Start { mode, .. } | Change::Check { mode, .. } => match mode {
            StartMode::Start | StartMode::StartOrReplace => register::Put::Start,
            StartMode::Initial => register::Put::Initial,
            StartMode::OnDemand => register::Put::OnDemand,
            StartMode::Replace => register::Put::Replace,
        },
        Change::Declare { list, .. } => register::Put::Declare(list),
        Change::SwitchMode(_) => register::Put::Replace,
        Change::Restart => register::Put::Restart,
        Change::Transition(transition) => register::Put::Transition(*transition),
    };
    spec.map_or(Intent::Stop, |spec| Intent::Put(spec, put))
}

/// Returns whether a pruned child still has state or a pause, which a termination deletes (R34).
fn is_pruned_with_state(child: &Child) -> bool {
    child.desired().is_some_and(|desired| {
        desired.is_pruned() && (child.stored().has_state() || desired.has_lasting_pause())
    })
}

/// Returns whether a reply without a write tells the client that the requested state already holds.
/// No client relies on the reply for an initial child.
fn confirms_state(change: &Change, reply: &Reply) -> bool {
    match (change, reply) {
        (Change::Start { mode: StartMode::Initial, .. }, _) => false,
        (Change::Start { .. } | Change::Declare { .. }, Reply::Started(results)) => {
            results.iter().all(Result::is_ok)
        }
        (Change::Terminate, Reply::Terminated(result)) => result.is_ok(),
        (
            Change::Transition(Transition::Pause | Transition::Resume | Transition::Hold(_)),
            Reply::Exists(Ok(true)),
        ) => true,
        (
            Change::Start { .. }
            | Change::Check { .. }
            | Change::Declare { .. }
            | Change::Prune(_)
            | Change::Terminate
            | Change::Restart
            | Change::SwitchMode(_)
            | Change::Transition(_),
            _,
        ) => false,
    }
}
