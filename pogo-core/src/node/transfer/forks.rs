//! Retains state that lost, and delivers the state of a superseded instance to the surviving one (R8, R9).

use std::{collections::BTreeMap, time::Duration};

use crate::{
    id::{BootId, ChildId},
    membership::{Expect, Put},
    node::{
        Feature, Inspect, Node, Output, StateUsage,
        child::Child,
        history::{Branch, Delivery, Entry, History, Life},
        outbox::Purpose,
        runs::Phase,
        wire::{RecordError, fork_key},
    },
    record::{Key, Record, Stamp},
    time::Timestamp,
};

/// A member that has just joined reports the unreported forks of this period, which its own join may have caused.
const RECENT: Duration = Duration::from_secs(60);
const FORKED: &str =
    "the history of the state has forked; the losing state is retained, see `pogo state`";
const NOT_MERGED: &str = "the surviving instance did not read the state of the previous one \
    with `absorbed`; that state is retained, see `pogo state`";

/// The known records `fork/<branch>/<id>`. There are usually none.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Forks(BTreeMap<(ChildId, Branch), Fork>);

#[derive(Debug, Clone)]
struct Fork {
    stamp: Stamp,
    /// When this member received the record.
    since: Timestamp,
    /// `None` is a tombstone.
    history: Option<History>,
}

impl Forks {
    pub(in crate::node) fn forget(&mut self, id: ChildId, branch: Branch) {
        self.0.remove(&(id, branch));
    }

    /// Iterates over the key and stamp of each record, and the time at which this member received it.
    pub(in crate::node) fn records(&self) -> impl Iterator<Item = (Key, Stamp, Timestamp)> {
        self.0.iter().map(|((id, branch), it)| (fork_key(id, *branch), it.stamp, it.since))
    }

    pub(in crate::node) fn stamp(&self, id: &ChildId, branch: Branch) -> Option<Stamp> {
        self.0.get(&(id.clone(), branch)).map(|it| it.stamp)
    }

    /// Iterates over the retained entries of a child.
    fn of(&self, id: &ChildId) -> impl Iterator<Item = (Stamp, &History)> {
        let forks = self.0.range((id.clone(), Branch::MIN)..=(id.clone(), Branch::MAX));
        forks.filter_map(|(_, it)| Some((it.stamp, it.history.as_ref()?)))
    }
}

impl Node {
    /// Returns whether a retained entry has changes of the child's current life that the stored state lacks.
    fn is_unresolved(&self, id: &ChildId, fork: &History) -> bool {
        self.children.get(id).is_some_and(|child| {
            child.live_spec().is_some()
                && !child.life().excludes(fork.life)
                && child.state_head().is_none_or(|it| {
                    !it.history.descends_from(fork) && !it.history.life.excludes(fork.life)
                })
        })
    }

    /// Returns the branches of a child's unresolved forks.
    #[cfg(feature = "runtime")]
    pub(in crate::node) fn unresolved_forks(&self, id: &ChildId) -> Vec<Branch> {
        let forks = self.forks.of(id).filter(|(_, it)| self.is_unresolved(id, it));
        forks.map(|(_, it)| it.branch).collect()
    }

    pub(in crate::node) fn merge_fork(
        &mut self,
        id: &ChildId,
        branch: Branch,
        record: &Record,
    ) -> Result<(), RecordError> {
        let (stamp, known) = (record.stamp, self.forks.stamp(id, branch));
        if known >= Some(stamp) {
            return Ok(());
        }
        let decoded =
            record.value.as_ref().map(|it| Entry::decode(stamp.version, it)).transpose()?;
        let history = decoded.as_ref().map(|(it, _)| it.history.clone());
        self.forks.0.insert((id.clone(), branch), Fork { stamp, since: self.now.mono, history });
        // Members that retain the same entry write records that differ only in their time.
        let step = |it: Stamp| (it.version.hlc, Delivery::of(it));
        let Some((entry, recipient)) = decoded.filter(|_| known.map(step) != Some(step(stamp)))
        else {
            return Ok(());
        };
        let is_owner = self.children.get(id).and_then(Child::owner) == Some(self.boot);
        if recipient == Some(self.boot) {
            self.deliver_fork(id, &entry, Delivery::of(stamp));
        } else if Delivery::of(stamp) == Delivery::UNREPORTED
            && is_owner
            && self.session.is_live()
            && self.is_unresolved(id, &entry.history)
        {
            self.retain_fork(id, &entry);
        }
        Ok(())
    }

    /// Reports the forks that the backend has retained while this member was joining.
    pub(in crate::node) fn report_recent_forks(&mut self) {
        let is_recent = |stamp| self.age_of(Delivery::written_at(stamp), None) < RECENT;
        let recent = self.forks.0.iter().filter(|((id, _), fork)| {
            Delivery::of(fork.stamp) == Delivery::UNREPORTED
                && is_recent(fork.stamp)
                && fork.history.as_ref().is_some_and(|it| self.is_unresolved(id, it))
        });
        for id in recent.map(|((id, _), _)| id.clone()).collect::<Vec<_>>() {
            self.report_state_lost(&id, FORKED);
        }
    }

    /// Retains an entry that lost. Returns `false` if another member has done so.
    pub(super) fn store_fork(&mut self, id: &ChildId, loser: &Entry) -> bool {
        let Some(record) = Delivery::REPORTED.record(loser, None, self.now.wall) else {
            return false;
        };
        let step = |it: Stamp| (it.version.hlc, Delivery::of(it));
        let is_new =
            self.forks.stamp(id, loser.history.branch).map(step) < Some(step(record.stamp));
        if is_new {
            self.put_fork(id, loser.history.branch, record, Purpose::Fact);
        }
        is_new
    }

    /// Retains an entry that lost, and reports the loss.
    pub(super) fn retain_fork(&mut self, id: &ChildId, loser: &Entry) {
        if !self.store_fork(id, loser) {
            return;
        }
        // A child that merges receives the final state of the other instance.
        let local = self.children.get(id).and_then(Child::local).filter(|it| it.run.is_some());
        let merges = |it| self.allows_concurrent_writers(it);
        if !local.is_some_and(|it| it.state.merges() && merges(it) && !it.state.is_outdated()) {
            self.report_state_lost(id, FORKED);
        }
    }

    /// Retains the state of a superseded instance, and asks the instance on the member `to` to merge it.
    pub(super) fn send_fork(
        &mut self,
        id: &ChildId,
        entry: &Entry,
        to: BootId,
        delivery: Delivery,
    ) {
        if let Some(record) = delivery.record(entry, Some(to), self.now.wall) {
            self.put_fork(id, entry.history.branch, record, Purpose::Forward(id.clone()));
        }
    }

    /// Reports a fork that the backend has stored after its recipient has left.
    pub(in crate::node) fn on_fork_sent(&mut self, id: &ChildId, record: &Record) {
        let decoded = record.value.as_ref().map(|it| Entry::decode(record.stamp.version, it));
        if matches!(decoded, Some(Ok((_, Some(to)))) if !self.members.is_live(to)) {
            self.report_state_lost(id, "the member that should have received the state is gone");
        }
    }

    fn put_fork(&mut self, id: &ChildId, branch: Branch, record: Record, purpose: Purpose) {
        let key = fork_key(id, branch);
        self.outbox
            .put(Put { key: key.clone(), record: record.clone(), expect: Expect::Newer }, purpose);
        self.merge_answered(&key, record);
    }

    /// Passes a fork to the local run, or forwards it if the child has moved.
    fn deliver_fork(&mut self, id: &ChildId, entry: &Entry, delivery: Delivery) {
        let child = self.children.get(id).filter(|it| it.live_spec().is_some());
        let Some(child) = child.filter(|it| !it.life().excludes(entry.history.life)) else {
            return;
        };
        let reads_forks =
            |by| self.members.get(by).is_some_and(|it| it.supports(Feature::StateHistory));
        let survivor =
            child.reports().find(|it| it.is_running() && reads_forks(it.by)).map(|it| it.by);
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        let local = local.filter(|it| matches!(it.phase, Phase::Running { .. }));
        if let Some((local, state)) = local.zip(entry.state())
            && let Some(run) = local.run
        {
            local.state.progress_mut().unread.push_back(entry.history.branch);
            self.emit(Output::Absorb { child: id.clone(), run, state });
        } else if let Some((to, delivery)) = survivor.zip(delivery.forwarded()) {
            self.send_fork(id, entry, to, delivery);
        } else {
            let reason = "the instance that should have received the state is no longer running";
            self.report_state_lost(id, reason);
        }
    }

    /// Handles what the local run has done with the oldest fork that it has not read.
    pub(super) fn on_fork_usage(&mut self, id: &ChildId, usage: StateUsage) {
        let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) else { return };
        let progress = local.state.progress_mut();
        if usage == StateUsage::DoesNotMerge {
            return self.report_state_lost(id, NOT_MERGED);
        }
        progress.has_failed_to_merge |= usage == StateUsage::MergeFailed;
        if let Some(branch) = progress.unread.pop_front().filter(|_| usage == StateUsage::Merged) {
            self.delete_fork(id, branch);
        }
    }

    /// Reports the forks that a run which merges has received but not merged.
    pub(in crate::node) fn report_unmerged_forks(&mut self, id: &ChildId) {
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        let Some(progress) = local.and_then(|it| it.state.progress_if_any()) else { return };
        let has_unread = !std::mem::take(&mut progress.unread).is_empty() && progress.merges;
        if std::mem::take(&mut progress.has_failed_to_merge) || has_unread {
            self.report_state_lost(id, NOT_MERGED);
        }
    }

    fn delete_fork(&mut self, id: &ChildId, branch: Branch) {
        if let Some(stamp) = self.forks.stamp(id, branch) {
            self.put_fork(id, branch, Delivery::deletion(stamp, self.now.wall), Purpose::Fact);
        }
    }

    pub(super) fn delete_forks_before(&mut self, id: &ChildId, life: Life) {
        let ended = self.forks.of(id).filter(|(_, it)| life.excludes(it.life));
        for branch in ended.map(|(_, it)| it.branch).collect::<Vec<_>>() {
            self.delete_fork(id, branch);
        }
    }
}

impl Inspect<'_> {
    /// Returns the children that have a retained losing state, sorted by id.
    pub fn forked_children(&self) -> Vec<ChildId> {
        let node = self.node();
        let forks =
            node.forks.0.iter().filter_map(|((id, _), it)| Some((id, it.history.as_ref()?)));
        let mut ids: Vec<_> =
            forks.filter(|(id, it)| node.is_unresolved(id, it)).map(|(id, _)| id.clone()).collect();
        ids.dedup();
        ids
    }
}
