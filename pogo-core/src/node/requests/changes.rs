//! Changes of children that users ask for: in order for each child, each until the cluster has it (R3).

use std::{collections::VecDeque, sync::Arc};

use super::open::{Change, ChangeId, Found, OpenChange};
use crate::{
    id::ChildId,
    membership::{Expect, MembershipError, Put},
    node::{
        Event, Node, Reply, RequestError, StartChildError, StartMode, Started, Terminated,
        picture::{Child, Desired},
        session::{Lookup, Purpose},
        wire::{SpecRecord, Spelling, spec_key},
    },
    record::{Record, Stamp, Version},
    spec::{ChildSpec, SpecError},
};

/// What is next for a change.
enum Next {
    Read,
    Write {
        spec: Option<Arc<ChildSpec>>,
        restart: bool,
    },
    /// The record that stands here, once more.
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
            is_unsure: false,
            is_repeat: false,
            shared: None,
            written: None,
        };
        let queue = self.requests.changes.entry(child.clone());
        queue.or_insert_with(|| VecDeque::with_capacity(1)).push_back(open);
        self.advance(&child);
    }

    /// A session is live again: what waited goes on.
    pub(in crate::node) fn resume_changes(&mut self) {
        let mut ids: Vec<_> = self.requests.changes.keys().cloned().collect();
        ids.sort();
        for id in ids {
            self.advance(&id);
        }
    }

    /// Does as much for the first change of a child as can be done now.
    pub(super) fn advance(&mut self, child: &ChildId) {
        while self.session.is_live() {
            let Some(open) = self.first_change(child).filter(|open| !open.in_flight) else {
                return;
            };
            let id = open.id.clone();
            match self.next_for_all(open) {
                Next::Finish(reply) => {
                    self.tell_initial_differs(child);
                    self.finish_first(&id, reply);
                }
                Next::Read => {
                    self.outbox.get(spec_key(child), Lookup::Change(id));
                    self.set_in_flight(child);
                }
                Next::Repeat(record) => self.repeat(&id, record),
                Next::Write { spec, restart } => match self.write_spec(&id, spec, restart) {
                    Some(refused) => self.finish_first(&id, refused),
                    None => self.set_in_flight(child),
                },
            }
        }
    }

    pub(super) fn first_change(&self, child: &ChildId) -> Option<&OpenChange> {
        self.requests.changes.get(child).and_then(VecDeque::front)
    }

    /// An initial child gives way to what is present, and says so where that is not the same (R20).
    fn tell_initial_differs(&mut self, id: &ChildId) {
        let Some(open) = self.first_change(id) else { return };
        let Change::Start { spec, mode: StartMode::Initial } = &open.change else { return };
        let present = self.children.get(id).and_then(|child| self.present(child));
        if present.is_some_and(|present| present != spec) {
            self.tell(Event::InitialDiffers { id: id.clone() });
        }
    }

    /// Where the members keep the records between them, this one may be the only one that has what it
    /// would call present or gone: an earlier write that nobody has acknowledged, or one whose other
    /// holders have died. The others have to have it before a user relies on it (R3).
    fn next_for_all(&self, open: &OpenChange) -> Next {
        let next = self.next_of(open);
        let Next::Finish(reply) = &next else { return next };
        if self.session.has_compare_and_set() || !is_promise(&open.change, reply) {
            return next;
        }
        // Who wrote it has it as well, while that process lives. A write of this member that was given up may
        // stand above it, which only writing tells.
        let is_held = |stamp: &Stamp| {
            let author = stamp.version.author;
            author != self.boot
                && self.members.is_active(author)
                && !self.outbox.has_given_up_writes()
        };
        let known = self.known_stamp(&open.id.child).filter(|stamp| !is_held(stamp));
        let unshared = known.filter(|stamp| open.shared < Some(*stamp));
        unshared.and_then(|_| self.known_record(&open.id.child)).map_or(next, Next::Repeat)
    }

    pub(super) fn known_stamp(&self, id: &ChildId) -> Option<Stamp> {
        Some(self.children.get(id)?.desired()?.stamp())
    }

    fn repeat(&mut self, id: &ChangeId, record: Record) {
        let put = Put { key: spec_key(&id.child), record, expect: Expect::Newer };
        self.outbox.put(put, Purpose::Change(id.clone()));
        self.set_in_flight(&id.child);
        if let Some(open) = self.current(id) {
            open.is_repeat = true;
        }
    }

    fn next_of(&self, open: &OpenChange) -> Next {
        let child = self.children.get(&open.id.child);
        let must_read = self.session.has_compare_and_set() && open.found.is_none();
        let present = child.and_then(|child| self.present(child));
        match (&open.change, present) {
            (Change::Start { spec, mode }, present) => {
                let known = child.and_then(Child::desired).map(Desired::stamp);
                // What a store has lost is a memory, and others may remember better (R3, R15).
                let is_lost = open.found.is_some_and(|Found(found)| found < known);
                self.next_of_start(spec, *mode, known.is_some(), present, must_read, is_lost)
            }
            (Change::Check { .. }, _) if must_read => Next::Read,
            (Change::Check { spec, mode }, present) => {
                let known = child.and_then(Child::desired).is_some();
                match self.next_of_start(spec, *mode, known, present, false, false) {
                    finish @ Next::Finish(_) => finish,
                    Next::Read | Next::Write { .. } | Next::Repeat(_) => {
                        Next::Finish(Reply::Started(vec![Ok(Started::Accepted)]))
                    }
                }
            }
            (Change::Terminate, Some(_)) => Next::Write { spec: None, restart: false },
            (Change::Terminate, None) if open.is_unsure => {
                Next::Write { spec: None, restart: false }
            }
            // Not known here is not yet unknown: ask before saying so.
            (Change::Terminate | Change::Restart, None) if open.found.is_none() => Next::Read,
            (Change::Terminate, None) => Next::Finish(Reply::Terminated(Ok(Terminated::NotFound))),
            (Change::Restart, Some(spec)) => {
                Next::Write { spec: Some(Arc::clone(spec)), restart: true }
            }
            (Change::Restart, None) => Next::Finish(Reply::Restarted(Ok(false))),
        }
    }

    fn next_of_start(
        &self,
        spec: &Arc<ChildSpec>,
        mode: StartMode,
        known: bool,
        present: Option<&Arc<ChildSpec>>,
        must_read: bool,
        is_lost: bool,
    ) -> Next {
        let finish = |result| Next::Finish(Reply::Started(vec![result]));
        let write = || Next::Write { spec: Some(Arc::clone(spec)), restart: false };
        let same = present.is_some_and(|present| present == spec);
        let info = || self.child_info(&spec.id);
        match mode {
            StartMode::Initial if known => match info() {
                Some(info) => finish(Ok(Started::AlreadyPresent(info))),
                None => finish(Ok(Started::NotWanted)),
            },
            // What is known may be out of date where the store is the judge.
            _ if known && must_read && (same || mode == StartMode::Start) => Next::Read,
            _ if same && is_lost => write(),
            _ if same => match info() {
                Some(info) => finish(Ok(Started::AlreadyPresent(info))),
                None => write(),
            },
            StartMode::Start => match present.and_then(|_| info()) {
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

    /// The spec of a child that is wanted; a temporary one that has ended is not (R5).
    fn present<'a>(&self, child: &'a Child) -> Option<&'a Arc<ChildSpec>> {
        let desired = child.desired()?;
        let spec = desired.spec()?;
        if self.has_ended(child) {
            return None;
        }
        Some(spec)
    }

    /// Whether a temporary child's one run is over (R5).
    pub(super) fn has_ended(&self, child: &Child) -> bool {
        let spent_by = child.desired().and_then(Desired::spent_by);
        spent_by.is_some_and(|boot| {
            let instances = child.local().is_some() || child.is_reported();
            !instances && !self.members.is_live(boot)
        })
    }

    /// Hands the write to the outbox; answers with a refusal where it has no form.
    fn write_spec(
        &mut self,
        id: &ChangeId,
        spec: Option<Arc<ChildSpec>>,
        restart: bool,
    ) -> Option<Reply> {
        let child = &id.child;
        let desired = self.children.get(child).and_then(Child::desired);
        let known = desired.map(Desired::stamp);
        let head = desired.and_then(Desired::value);
        let value = spec.map(|spec| SpecRecord {
            generation: head.as_ref().map(|it| it.generation).unwrap_or_default().next(),
            restarts_asked: head.map_or(0, |it| it.restarts_asked) + u64::from(restart),
            over: known.map(|it| it.version),
            prior_grace: self.prior_grace(child, Some(&spec)),
            spec,
        });
        let bytes = match value.as_ref().map(|it| it.write(Spelling::Short)).transpose() {
            Ok(bytes) => bytes,
            Err(garbage) => {
                let reason = garbage.to_string();
                let refusal = SpecError::ArgsNotJson { reason };
                return Some(Reply::Started(vec![Err(refusal.into())]));
            }
        };
        let record = self.new_spec_record(child, bytes);
        let found = self.current(id).and_then(|open| {
            let value = value.filter(SpecRecord::is_read_as_it_is);
            open.written = value.map(|value| (record.stamp.version, value));
            open.found
        });
        let stands = found.map_or(known, |Found(found)| found);
        let expect = match stands {
            _ if !self.session.has_compare_and_set() => Expect::Newer,
            Some(stamp) => Expect::Exactly(stamp),
            None => Expect::Absent,
        };
        let put = Put { key: spec_key(child), record, expect };
        self.outbox.put(put, Purpose::Change(id.clone()));
        None
    }

    /// What a spec record says, where it is this member's write under way.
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

    /// Answers the first change of a child, which is no longer under way.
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

    /// The first change of its child, if it is this one.
    pub(super) fn current(&mut self, id: &ChangeId) -> Option<&mut OpenChange> {
        let open = self.requests.changes.get_mut(&id.child)?.front_mut()?;
        (open.id == *id).then_some(open)
    }

    pub(in crate::node) fn on_change_written(&mut self, id: &ChangeId, stamp: Stamp) {
        let Some(open) = self.current(id) else { return };
        if open.is_repeat {
            (open.is_repeat, open.in_flight) = (false, false);
            open.shared = Some(stamp);
            return self.advance(&id.child);
        }
        let reply = match &open.change {
            Change::Start { .. } => Reply::Started(vec![Ok(Started::Accepted)]),
            Change::Check { .. } => return self.bug("a read-only check wrote a record"),
            Change::Terminate => Reply::Terminated(Ok(Terminated::Accepted)),
            Change::Restart => Reply::Restarted(Ok(true)),
        };
        self.finish_first(id, reply);
        self.advance(&id.child);
    }

    /// What the backend has is known, and has been merged: judging anew is all.
    pub(in crate::node) fn on_change_read(&mut self, id: &ChangeId, found: Option<Stamp>) {
        let known = self.known_stamp(&id.child);
        if let Some(open) = self.current(id) {
            if open.is_repeat && found > known {
                // What stands there cannot be read here: nothing that is known could be put above it.
                open.shared = found;
            }
            (open.is_repeat, open.in_flight) = (false, false);
            open.found = Some(Found(found));
            self.advance(&id.child);
        }
    }

    /// Not every member could be asked. A termination then writes a tombstone above all that was
    /// seen, which ends the child wherever it is (R3); answers whether it does.
    pub(in crate::node) fn on_change_unreadable(&mut self, id: &ChangeId) -> bool {
        // Without a store that compares, the members have the records between them.
        let is_kept_by_members = !self.session.has_compare_and_set();
        let open = self.current(id).filter(|_| is_kept_by_members);
        let Some(open) = open.filter(|open| matches!(open.change, Change::Terminate)) else {
            return false;
        };
        open.is_unsure = true;
        self.on_change_read(id, None);
        true
    }

    pub(in crate::node) fn on_change_refused(&mut self, id: &ChangeId, error: &MembershipError) {
        let known = self.known_stamp(&id.child);
        let is_own = known.is_some_and(|stamp| stamp.version.is_by(self.boot));
        let Some(open) = self.current(id) else { return };
        if open.is_repeat && !is_own {
            // Nothing new was to be written, and it has come from another member: the answer is what is known
            // here. What this one wrote nobody else may have.
            (open.is_repeat, open.in_flight) = (false, false);
            open.shared = known;
            return self.advance(&id.child);
        }
        let reply = open.change.failed(RequestError::Refused(error.clone()));
        self.finish_first(id, reply);
        self.advance(&id.child);
    }
}

/// Whether a reply that writes nothing says that what was asked for holds. Of an initial child nobody
/// is told that.
fn is_promise(change: &Change, reply: &Reply) -> bool {
    match (change, reply) {
        (Change::Start { mode: StartMode::Initial, .. }, _) => false,
        (Change::Start { .. }, Reply::Started(results)) => results.iter().all(Result::is_ok),
        (Change::Terminate, Reply::Terminated(result)) => result.is_ok(),
        (Change::Start { .. } | Change::Check { .. } | Change::Terminate | Change::Restart, _) => {
            false
        }
    }
}
