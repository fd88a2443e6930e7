//! An operator who saves a snapshot and restores it into the running cluster.
//!
//! The node's planner decides the writes. This module models the steps of `Supervisor::restore_snapshot`, without its
//! checks, cordons and epoch. The operator repeats a write whose response is lost, and gives up at any other
//! error or conflict.

use pogo_core::{
    id::{ChildId, MemberName},
    membership::{Expect, Put, PutOutcome},
    node::{Answer, MembershipRequest, RestorePlan, SavedChild, Stored},
    record::{Record, Stamp},
};

use super::{
    World,
    direct_requests::{Continuation, is_ambiguous},
    manifest,
};
use crate::{
    observation::Observation,
    oracle::{ChangeIndex, Outcome, Toggle},
    plan::ChildPlan,
    trace_event::Fact,
};

/// The content of a snapshot file.
#[derive(Debug, Clone, Default)]
pub(super) struct Snapshot {
    manifest: Option<Record>,
    children: Vec<(ChildId, Box<SavedChild>)>,
}

/// What the operator does with the next response.
#[derive(Debug)]
pub(super) enum Step {
    /// Stores the records that were read as the snapshot.
    Save(Vec<ChildId>),
    /// Plans the restore of one child from its stored records.
    Plan { child: ChildId, saved: Box<SavedChild>, revive: bool },
    /// Sends the next write.
    Write(Writes),
}

/// A series of writes, each of which requires the previous one.
#[derive(Debug)]
pub(super) struct Writes {
    /// The last write comes first.
    puts: Vec<Put>,
    revival: Option<Box<Revival>>,
}

/// A restore that may start a child that has ended.
#[derive(Debug)]
struct Revival {
    child: ChildId,
    plan: ChildPlan,
    change: ChangeIndex,
    /// The stamp of the spec, if it replaces a tombstone. Otherwise a tombstone that is found later may still win.
    stamp: Option<Stamp>,
}

impl World {
    pub(super) fn save_snapshot(&mut self, via: &MemberName) {
        let Some(host) = self.synced_from(via) else { return };
        let is_known = |child: &&ChildId| self.record_at(&host, child).is_some();
        let children: Vec<_> = self.oracle.children().filter(is_known).cloned().collect();
        let records = children.iter().flat_map(SavedChild::keys);
        let keys = [manifest::key()].into_iter().chain(records).collect();
        self.send_direct(
            &host,
            MembershipRequest::Get(keys),
            Continuation::Snapshot(Step::Save(children)),
        );
    }

    pub(super) fn restore_snapshot(&mut self, via: &MemberName, revive: bool) {
        let Some(host) = self.synced_from(via) else { return };
        let Snapshot { manifest, children } = self.snapshot.clone();
        if let Some(record) = manifest {
            let put = Put { key: manifest::key(), record, expect: Expect::Newer };
            self.write_next(&host, Writes { puts: vec![put], revival: None });
        }
        for (child, saved) in children {
            let read = MembershipRequest::Get(SavedChild::keys(&child).into());
            self.send_direct(
                &host,
                read,
                Continuation::Snapshot(Step::Plan { child, saved, revive }),
            );
        }
    }

    /// Returns the member that receives a request for `via`, unless its copy of the cluster state may be outdated.
    fn synced_from(&self, via: &MemberName) -> Option<MemberName> {
        let host = self.live_from(via)?;
        self.process(&host)?.1.node.inspect().capabilities_if_synced().map(|_| host)
    }

    pub(super) fn on_snapshot_response(
        &mut self,
        host: &MemberName,
        step: Step,
        request: MembershipRequest,
        answer: Answer,
    ) {
        match (step, answer) {
            (Step::Save(children), Answer::Got(records)) => {
                self.snapshot = snapshot_of(children, records);
            }
            (Step::Plan { child, saved, revive }, Answer::Got(records)) => {
                let stored = stored(&mut records.into_iter());
                self.plan_restore(host, &child, &saved, &stored, revive);
            }
            (Step::Write(writes), Answer::Put(outcomes))
                if outcomes.iter().all(|it| *it == PutOutcome::Applied) =>
            {
                self.write_next(host, writes);
            }
            (Step::Write(writes), answer) if is_ambiguous(&answer) => {
                self.send_direct(host, request, Continuation::Snapshot(Step::Write(writes)));
            }
            (Step::Write(writes), _) => self.end_restore(host, &writes, false),
            (Step::Save(_) | Step::Plan { .. }, _) => {}
        }
    }

    fn plan_restore(
        &mut self,
        host: &MemberName,
        child: &ChildId,
        saved: &SavedChild,
        stored: &Stored,
        revive: bool,
    ) {
        let Some((_, up)) = self.process(host) else { return };
        let (is_held, now) = (up.node.inspect().is_held(child), up.clock.read(self.now).wall);
        let RestorePlan { fork, state, spec, .. } = saved.plan(stored, is_held, revive, now);
        if let Some(put) = fork {
            self.write_next(host, Writes { puts: vec![put], revival: None });
        }
        let stamp = spec.as_ref().map(|it| it.record.stamp);
        let is_stopped = stored.spec.as_ref().is_some_and(|it| it.value.is_none());
        // Without `revive`, an ended child may return only if its records have been collected.
        let may_revive = (revive && is_stopped) || self.oracle.collected(child).is_some();
        let wanted = saved.runnable_spec().filter(|_| may_revive && stamp.is_some());
        let revival = wanted.and_then(|spec| {
            let stamp = stamp.filter(|_| revive && is_stopped);
            self.begin_revival(host, child, ChildPlan::of_spec(&spec), stamp)
        });
        if state.is_some() || spec.is_some() {
            let state =
                saved.saved_state().and_then(|it| Some(u64::from_le_bytes(*it.first_chunk()?)));
            let revived = stamp.filter(|_| revival.is_some()).map(|it| it.version);
            self.observe(&Observation::Restoring { child: child.clone(), state, revived });
        }
        self.write_next(host, Writes { puts: spec.into_iter().chain(state).collect(), revival });
    }

    /// Records the restore as a start of the child.
    fn begin_revival(
        &mut self,
        host: &MemberName,
        child: &ChildId,
        plan: ChildPlan,
        stamp: Option<Stamp>,
    ) -> Option<Box<Revival>> {
        let (boot, heard) = (self.process(host)?.1.boot, self.heard_by(host, child));
        // A restore does not queue behind its member's other changes, so one of those may still follow it.
        let is_settled = self.oracle.changes(child).iter().all(|it| it.outcome != Outcome::Unknown);
        let change = self.oracle.asked(self.now, child, boot, Some(plan));
        self.oracle.heard(child, change, heard);
        self.oracle.mark_manual(child);
        self.oracle.mark_toggle(child, change, Toggle::Revive);
        self.record_revival(host, child, plan);
        Some(Box::new(Revival {
            child: child.clone(),
            plan,
            change,
            stamp: stamp.filter(|_| is_settled),
        }))
    }

    /// Records a request that is answered at once, because a restore is not bound by the request timeout.
    fn record_revival(&mut self, host: &MemberName, child: &ChildId, plan: ChildPlan) {
        let request = self.clients.next_request();
        let (what, changes) = (format!("Restore({child:?})"), vec![(child.clone(), Some(plan))]);
        self.record(Fact::Asked { host: host.clone(), request, what, changes });
        self.record(Fact::Replied { host: host.clone(), request, what: "restoring".to_owned() });
    }

    fn write_next(&mut self, host: &MemberName, mut writes: Writes) {
        match writes.puts.pop() {
            Some(put) => self.send_direct(
                host,
                MembershipRequest::Put(vec![put]),
                Continuation::Snapshot(Step::Write(writes)),
            ),
            None => self.end_restore(host, &writes, true),
        }
    }

    fn end_restore(&mut self, host: &MemberName, writes: &Writes, is_complete: bool) {
        let Some(&Revival { ref child, plan, change, stamp }) = writes.revival.as_deref() else {
            return;
        };
        self.record_revival(host, child, plan);
        if is_complete && stamp.is_some() {
            self.oracle.answered(child, change, Outcome::Accepted { at: self.now, stamp });
        }
    }
}

/// Takes the records at [`SavedChild::keys`].
fn stored(records: &mut impl Iterator<Item = Option<Record>>) -> Stored {
    Stored { state: records.next().flatten(), spec: records.next().flatten() }
}

fn snapshot_of(children: Vec<ChildId>, records: Vec<Option<Record>>) -> Snapshot {
    let mut records = records.into_iter();
    let manifest = records.next().flatten();
    let children = children.into_iter().filter_map(|child| {
        Some((child.clone(), Box::new(SavedChild::new(child, stored(&mut records))?)))
    });
    Snapshot { manifest, children: children.collect() }
}
