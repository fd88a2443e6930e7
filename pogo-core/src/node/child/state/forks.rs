//! Retains state that lost, and delivers the state of a superseded instance to the surviving one (R8, R9).

use std::collections::BTreeMap;

use super::{fence::allows_concurrent_writers, machines::AfterUsage, record_write::put_if_newer};
use crate::{
    history::{Branch, Delivery, Entry, History, Life},
    id::BootId,
    node::{
        Output, StateUsage,
        child::{Child, ChildView, Effect, Phase},
        cluster::Session,
        send_queue::ChildWrite,
        wire::{RecordError, fork_key},
    },
    record::{Record, Stamp},
    time::Timestamp,
};

pub(in crate::node) const FORKED: &str =
    "the history of the state has forked; the losing state is retained, see `pogo state`";
const NOT_MERGED: &str = "the surviving instance did not read the state of the previous one \
    with `absorbed`; that state is retained, see `pogo state`";

/// The known records `fork/<branch>/<id>` of one child. There are usually none.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Forks(BTreeMap<Branch, Fork>);

/// A fork that this member has not acted on yet.
#[derive(Debug)]
pub(in crate::node) struct NewFork {
    entry: Entry,
    recipient: Option<BootId>,
    delivery: Delivery,
}

#[derive(Debug, Clone)]
struct Fork {
    stamp: Stamp,
    /// When this member received the record.
    since: Timestamp,
    /// `None` is a tombstone.
    history: Option<History>,
}

impl Forks {
    pub(in crate::node) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::node) fn forget(&mut self, branch: Branch) {
        self.0.remove(&branch);
    }

    /// Iterates over the branch and stamp of each record, and the time at which this member received it.
    pub(in crate::node) fn records(&self) -> impl Iterator<Item = (Branch, Stamp, Timestamp)> {
        self.0.iter().map(|(branch, fork)| (*branch, fork.stamp, fork.since))
    }

    pub(in crate::node) fn stamp(&self, branch: Branch) -> Option<Stamp> {
        self.0.get(&branch).map(|fork| fork.stamp)
    }

    /// Iterates over the branch and stamp of each tombstone.
    pub(in crate::node) fn deleted(&self) -> impl Iterator<Item = (Branch, Stamp)> {
        let tombstones = self.0.iter().filter(|(_, fork)| fork.history.is_none());
        tombstones.map(|(branch, fork)| (*branch, fork.stamp))
    }

    fn retained(&self) -> impl Iterator<Item = (Stamp, &History)> {
        self.0.values().filter_map(|fork| Some((fork.stamp, fork.history.as_ref()?)))
    }

    /// Iterates over the forks that have changes which the stored state of `child` lacks.
    pub(in crate::node) fn unresolved(
        &self,
        child: &Child,
    ) -> impl Iterator<Item = (Stamp, &History)> {
        self.retained().filter(|(_, history)| is_unresolved(child, history))
    }

    /// Iterates over the stamps of the unresolved forks whose changes a client may have seen.
    pub(in crate::node) fn losses(
        &self,
        child: &Child,
        session: &Session,
    ) -> impl Iterator<Item = Stamp> {
        self.unresolved(child)
            .filter(|(_, history)| self.is_loss(child, history, session))
            .map(|(stamp, _)| stamp)
    }

    /// Returns whether the fork with `stamp` is one of the [losses](Self::losses), and no operator has replaced its state.
    pub(in crate::node) fn is_accidental_loss(
        &self,
        stamp: Stamp,
        child: &Child,
        session: &Session,
    ) -> bool {
        let Some((_, fork)) = self.unresolved(child).find(|(other, _)| *other == stamp) else {
            return false;
        };

        let is_overruled = child.state_head().is_some_and(|head| head.history.has_overruled(fork));
        !is_overruled && self.is_loss(child, fork, session)
    }

    fn is_loss(&self, child: &Child, fork: &History, session: &Session) -> bool {
        let is_descendant =
            |other: &History| other.branch != fork.branch && other.descends_from(fork);

        // The disk of a member that has missed a replacement has an ancestor of the state that the operator has retained (R41).
        let is_replaced = child.state_head().is_some_and(|head| head.history.has_overruled(fork))
            && self.retained().any(|(_, other)| is_descendant(other));
        !is_replaced && !is_unacknowledged(child, fork, session)
    }

    /// Applies a record unless a newer one is known.
    pub(in crate::node) fn merge(
        &mut self,
        branch: Branch,
        record: &Record,
        now: Timestamp,
    ) -> Result<Option<NewFork>, RecordError> {
        let stamp = record.stamp;
        let known = self.stamp(branch);
        if known >= Some(stamp) {
            return Ok(None);
        }

        let decoded =
            record.value.as_ref().map(|value| Entry::decode(stamp.version, value)).transpose()?;
        let history = decoded.as_ref().map(|(entry, _)| entry.history.clone());
        self.0.insert(branch, Fork { stamp, since: now, history });

        let new = decoded.filter(|_| known.map(without_time) != Some(without_time(stamp)));
        Ok(new.map(|(entry, recipient)| NewFork {
            entry,
            recipient,
            delivery: Delivery::of(stamp),
        }))
    }
}

/// Returns the part of a stamp that is the same on all members that retain the same entry.
fn without_time(stamp: Stamp) -> (u64, Delivery) {
    (stamp.version.hlc, Delivery::of(stamp))
}

/// Returns whether a retained entry has changes of the child's current life that the stored state lacks.
fn is_unresolved(child: &Child, fork: &History) -> bool {
    child.live_spec().is_some()
        && !child.life().excludes(fork.life)
        && child.state_head().is_none_or(|head| {
            !head.history.descends_from(fork) && !head.history.life.excludes(fork.life)
        })
}

/// Returns whether a retained entry is a write that no quorum has acknowledged, so that nothing is lost. Without a list of
/// voters, a lost disk has the same effect on an acknowledged write (R42).
fn is_unacknowledged(child: &Child, fork: &History, session: &Session) -> bool {
    session.listed_quorum().is_some()
        && child.state_head().is_some_and(|head| head.history.has_skipped_write(fork))
}

/// Delivers a fork that is addressed to this member, or reports one that no member has reported.
pub(in crate::node) fn on_new_fork(view: &mut ChildView<'_>, fork: &NewFork) {
    if view.child.live_spec().is_some_and(|(spec, _)| view.member.defers_to_store(spec))
        && let Some(replica) = view.child.stored_mut().replica_if_any()
        && replica.waive_fork(&fork.entry.history)
    {
        view.push(Effect::Changed);
    }

    if fork.recipient == Some(view.member.boot) {
        deliver_fork(view, &fork.entry, fork.delivery);
    } else if fork.delivery == Delivery::UNREPORTED
        && view.is_owner()
        && view.member.session.is_live()
        && is_unresolved(view.child, &fork.entry.history)
    {
        retain_fork(view, &fork.entry);
    }
}

/// Retains an entry that lost. Returns `false` if another member has done so.
pub(super) fn store_fork(view: &mut ChildView<'_>, loser: &Entry) -> bool {
    let Some(record) = Delivery::REPORTED.record(loser, None, view.member.now.wall) else {
        return false;
    };

    let branch = loser.history.branch;
    let is_new = view.forks.stamp(branch).map(without_time) < Some(without_time(record.stamp));
    if is_new {
        put_fork(view, branch, &record, ChildWrite::Background);
    }
    is_new
}

/// Retains an entry that lost, and reports the loss.
pub(super) fn retain_fork(view: &mut ChildView<'_>, loser: &Entry) {
    if !store_fork(view, loser)
        || !view.forks.is_loss(view.child, &loser.history, view.member.session)
    {
        return;
    }

    // A child that merges receives the final state of the other instance.
    let local =
        view.child.local().filter(|local| local.run().is_some() && !local.state.is_outdated());
    let will_merge = local.is_some_and(|local| {
        local.state.merging().merges() && allows_concurrent_writers(view.member, local)
    });
    if !will_merge {
        view.report_state_lost(FORKED);
    }
}

/// Retains the state of a superseded instance, and asks the instance on the member `to` to merge it.
pub(super) fn send_fork(view: &mut ChildView<'_>, entry: &Entry, to: BootId, delivery: Delivery) {
    if let Some(record) = delivery.record(entry, Some(to), view.member.now.wall) {
        put_fork(view, entry.history.branch, &record, ChildWrite::Fork);
    }
}

fn put_fork(view: &mut ChildView<'_>, branch: Branch, record: &Record, purpose: ChildWrite) {
    let key = fork_key(view.id, branch);
    put_if_newer(view, key.clone(), record.clone(), purpose);
    view.push(Effect::KeepRecord(key));

    view.generators.observe_stamp(record.stamp);
    match view.forks.merge(branch, record, view.member.now.mono) {
        Ok(Some(fork)) => on_new_fork(view, &fork),
        Ok(None) => {}
        Err(_) => view.bug("cannot decode a fork of this member"),
    }
}

/// Passes a fork to the local run, or forwards it if the child has moved.
fn deliver_fork(view: &mut ChildView<'_>, entry: &Entry, delivery: Delivery) {
    if view.child.live_spec().is_none() || view.child.life().excludes(entry.history.life) {
        return;
    }

    let survivor = view.child.reports().find(|seen| seen.is_running()).map(|seen| seen.by);

    if let Some((local, state)) = view.child.local_mut().zip(entry.state())
        && let Phase::Running { run, .. } = *local.phase()
    {
        local.state.machines_mut().merging.deliver(entry.history.branch);
        view.emit(Output::Absorb { child: view.id.clone(), run, state });
    } else if let Some((to, delivery)) = survivor.zip(delivery.forwarded()) {
        send_fork(view, entry, to, delivery);
    } else {
        view.report_state_lost(
            "the instance that should have received the state is no longer running",
        );
    }
}

/// Handles what the local run has done with the oldest fork that it has not read.
pub(super) fn on_fork_usage(view: &mut ChildView<'_>, usage: StateUsage) {
    let Some(local) = view.child.local_mut() else { return };
    match local.state.machines_mut().merging.on_usage(usage) {
        AfterUsage::Nothing => {}
        AfterUsage::Delete(branch) => delete_fork(view, branch),
        AfterUsage::ReportLoss => view.report_state_lost(NOT_MERGED),
    }
}

/// Reports the forks that a run which merges has received but not merged.
pub(super) fn report_unmerged_forks(view: &mut ChildView<'_>) {
    if view.child.machines().is_some_and(|machines| machines.merging.end_run()) {
        view.report_state_lost(NOT_MERGED);
    }
}

fn delete_fork(view: &mut ChildView<'_>, branch: Branch) {
    if let Some(stamp) = view.forks.stamp(branch) {
        let tombstone = Delivery::deletion(stamp, view.member.now.wall);
        put_fork(view, branch, &tombstone, ChildWrite::Background);
    }
}

pub(super) fn delete_forks_before(view: &mut ChildView<'_>, life: Life) {
    let ended = view.forks.retained().filter(|(_, history)| life.excludes(history.life));
    for branch in ended.map(|(_, history)| history.branch).collect::<Vec<_>>() {
        delete_fork(view, branch);
    }
}
