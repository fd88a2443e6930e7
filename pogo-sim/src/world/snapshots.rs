//! Saves and restores the snapshots of a plan with a real supervisor, and informs the oracle of any restore's writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use pogo_core::{
    id::{ChildId, MemberName, RequestId},
    membership::{Expect, Put, PutOutcome},
    node::{Answer, MembershipRequest, SavedChild, Stored},
    record::{Key, Stamp},
};
use pogo_runtime::{ClusterSnapshot, RestoreOptions, Supervisor, internal};

use super::{World, backend::spec_child};
use crate::{
    observation::Observation,
    oracle::{ChangeIndex, Outcome, Toggle},
    plan::ChildPlan,
    trace_event::Fact,
};

/// What the handles of one process have read and written without the node.
#[derive(Debug, Default)]
pub(super) struct Restores {
    /// The snapshot that the plan is restoring, and whether that revives children.
    current: Option<(Rc<ClusterSnapshot>, bool)>,
    /// The requests in flight, with the records that they write.
    open: BTreeMap<RequestId, Vec<(Key, Stamp)>>,
    tombstones: BTreeSet<Stamp>,
    /// The revivals that have not been acknowledged, by their spec record.
    revivals: BTreeMap<(Key, Stamp), Revival>,
}

/// A restore that may start a child that has ended.
#[derive(Debug, Clone)]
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
        let save = async |member: Supervisor<()>| member.save_snapshot().await;
        self.run_task(&host, save, |world, saved| {
            world.snapshot = saved.ok().map(Rc::new).or_else(|| world.snapshot.take());
        });
    }

    /// Begins a restore, unless the member is still busy with another one.
    pub(super) fn restore_snapshot(&mut self, via: &MemberName, revive: bool) {
        let Some((host, snapshot)) = self.synced_from(via).zip(self.snapshot.clone()) else {
            return;
        };
        if self.restores(&host).is_some_and(|it| it.current.is_some()) {
            return;
        }
        let mut options = RestoreOptions::default();
        let current = (Rc::clone(&snapshot), revive);
        options.revive = revive;
        options.allow_pending = true;
        options.allow_inexact = true;
        let restore = async move |member: Supervisor<()>| {
            member.restore_snapshot(&snapshot, options, |_| {}).await
        };
        let name = host.clone();
        self.run_task(&host, restore, move |world, _| {
            drop(world.restores(&name).map(|it| it.current.take()));
        });
        if let Some(restores) = self.restores(&host) {
            restores.current = Some(current);
        }
    }

    fn restores(&mut self, host: &MemberName) -> Option<&mut Restores> {
        self.handles(host).map(|it| &mut it.restores)
    }

    /// Returns the member that receives a request for `via`, unless its copy of the cluster state may be outdated.
    pub(super) fn synced_from(&self, via: &MemberName) -> Option<MemberName> {
        let host = self.live_from(via)?;
        self.process(&host)?.1.node.inspect().capabilities_if_synced().map(|_| host)
    }

    /// Records a request that a handle sends to the backend.
    pub(super) fn note_direct_request(
        &mut self,
        host: &MemberName,
        id: RequestId,
        request: &MembershipRequest,
    ) {
        let puts = if let MembershipRequest::Put(puts) | MembershipRequest::PutToQuorum(puts, _) =
            request
        {
            puts.as_slice()
        } else {
            &[]
        };
        for put in puts {
            // An unconditional write only repeats a stored spec, so that a quorum has it.
            if let Some(child) = spec_child(&put.key).filter(|_| put.expect != Expect::Newer) {
                self.note_restored_spec(host, child, put);
            } else if let Some(Ok(member)) =
                put.key.as_str().strip_prefix("member/").map(str::parse)
            {
                self.record(Fact::Cordon(member));
            }
        }
        if let Some(restores) = self.restores(host) {
            restores
                .open
                .insert(id, puts.iter().map(|it| (it.key.clone(), it.record.stamp)).collect());
        }
    }

    fn note_restored_spec(&mut self, host: &MemberName, child: ChildId, put: &Put) -> Option<()> {
        let stamp = put.record.stamp;
        let record = (put.key.clone(), put.record.stamp);
        let restores = self.restores(host).filter(|it| !it.revivals.contains_key(&record))?;
        let (snapshot, revive) = restores.current.clone().unzip();
        let is_stopped =
            matches!(put.expect, Expect::Exactly(it) if restores.tombstones.contains(&it));
        let revives = is_stopped && revive != Some(false);
        // Without `revive`, an ended child may return only if its records have been collected. An application's
        // snapshot may come from another cluster.
        let may_start = revives || self.oracle.collected(&child).is_some() || snapshot.is_none();
        if snapshot.is_none() {
            self.oracle.mark_copy(&child);
        }
        let written =
            SavedChild::new(child.clone(), Stored { state: None, spec: Some(put.record.clone()) })?;
        let revival = written.runnable_spec().filter(|_| may_start).and_then(|spec| {
            self.begin_revival(host, &child, ChildPlan::of_spec(&spec), revives.then_some(stamp))
        });
        let saved = snapshot
            .filter(|_| self.application.is_none())
            .and_then(|it| internal::saved_child(&it, &child)?.saved_state());
        self.observe(&Observation::Restoring {
            child,
            has_state: saved.is_some(),
            is_revived: revival.is_some(),
        });
        self.restores(host)?.revivals.insert(record, revival?);
        Some(())
    }

    /// Records a backend response. Returns whether a handle has sent its request.
    pub(super) fn note_direct_response(
        &mut self,
        host: &MemberName,
        id: RequestId,
        answer: &Answer,
    ) -> bool {
        let Some(restores) = self.restores(host) else { return false };
        let Some(written) = restores.open.remove(&id) else { return false };
        if let Answer::Got(records) = answer {
            restores.tombstones.extend(
                records.iter().flatten().filter(|it| it.value.is_none()).map(|it| it.stamp),
            );
        }
        for (index, record) in written.iter().enumerate() {
            let is_applied =
                matches!(answer, Answer::Put(it) if it.get(index) == Some(&PutOutcome::Applied));
            let revivals = self.restores(host).map(|it| &mut it.revivals);
            let revival = revivals.and_then(|it| {
                if is_applied { it.remove(record) } else { it.get(record).cloned() }
            });
            let Some(Revival { child, plan, change, stamp }) = revival else { continue };
            self.record_revival(host, &child, plan);
            if is_applied && stamp.is_some() {
                self.oracle.answered(&child, change, Outcome::Accepted { at: self.now, stamp });
            }
        }
        true
    }

    /// Records the restore as a start of the child.
    fn begin_revival(
        &mut self,
        host: &MemberName,
        child: &ChildId,
        plan: ChildPlan,
        stamp: Option<Stamp>,
    ) -> Option<Revival> {
        let boot = self.process(host)?.1.boot;
        let heard = self.heard_by(host, child);
        // A restore does not queue behind its member's other changes, so one of those may still follow it.
        let is_settled = self.oracle.changes(child).iter().all(|it| it.outcome != Outcome::Unknown);
        let change = self.oracle.asked(self.now, child, boot, Some(plan));
        self.oracle.heard(child, change, heard);
        self.oracle.mark_manual(child);
        self.oracle.mark_toggle(child, change, Toggle::Revive);
        self.record_revival(host, child, plan);
        Some(Revival { child: child.clone(), plan, change, stamp: stamp.filter(|_| is_settled) })
    }

    /// Records a request that is answered at once, because a restore is not bound by the request timeout.
    fn record_revival(&mut self, host: &MemberName, child: &ChildId, plan: ChildPlan) {
        let request = self.clients.next_request();
        let what = format!("Restore({child:?})");
        let changes = vec![(child.clone(), Some(plan))];
        self.record(Fact::Asked { host: host.clone(), request, what, changes });
        self.record(Fact::Replied { host: host.clone(), request, what: "restoring".to_owned() });
    }
}
