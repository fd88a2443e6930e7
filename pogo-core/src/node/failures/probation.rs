//! Detects members that keep crashing or stalling, and keeps children away from them (R11).
//!
//! Peers count a member's crashes and publish them. The member's next process reads the count and
//! cordons itself for a while. Placement thus depends only on what each member says about itself.
//! A process that keeps stalling does the same with the count of its evictions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::stalls::{self, Stalls};
use crate::{
    id::{BootId, MemberId, MemberName},
    node::{Node, cluster::Member, timers::Timer},
    time::Timestamp,
};

/// Crashes or stalls less than this far apart belong to one series.
const SERIES_GAP: Duration = Duration::from_secs(600);
/// The number of crashes in a series that make a crash loop. It is one less than the number that
/// quarantines a child, so that the child is tried on another member first.
const LOOP_CRASHES: usize = 2;
/// The length of a probation in seconds, after the second crash or stall and each further one.
const PROBATION_SECONDS: [u64; 4] = [5, 20, 80, 300];

/// The recent crashes and evictions of other members.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct CrashHistory(BTreeMap<MemberName, Series>);

#[derive(Debug, Clone, Default)]
struct Series {
    boots: Vec<BootId>,
    /// How often the member was declared failed, and turned out to be alive.
    evictions: usize,
    last: Timestamp,
}

impl CrashHistory {
    pub(in crate::node) fn add(&mut self, member: &MemberId, now: Timestamp) {
        let series = self.0.entry(member.name.clone()).or_default();
        series.boots.retain(|boot| *boot != member.boot);
        if series.boots.len() >= LOOP_CRASHES + PROBATION_SECONDS.len() {
            series.boots.remove(0);
        }
        series.boots.push(member.boot);
        series.last = now;
    }

    /// Counts an eviction instead of a crash, because the process turned out to be alive.
    pub(in crate::node) fn retract(&mut self, member: &MemberId) {
        if let Some(series) = self.0.get_mut(&member.name)
            && series.boots.contains(&member.boot)
        {
            series.boots.retain(|boot| *boot != member.boot);
            series.evictions = series.evictions.saturating_add(1);
        }
    }

    pub(in crate::node) fn clear(&mut self, name: &MemberName) {
        self.0.remove(name);
    }

    pub(super) fn expire(&mut self, now: Timestamp) {
        self.0.retain(|_, series| now.since(series.last) < SERIES_GAP);
    }

    /// Returns the crashed processes of each member that is in a crash loop.
    pub(super) fn loops(&self) -> BTreeMap<MemberName, Vec<BootId>> {
        let loops = self.0.iter().filter(|(_, series)| series.boots.len() >= LOOP_CRASHES);
        loops.map(|(name, series)| (name.clone(), series.boots.clone())).collect()
    }

    /// Returns the number of evictions of each member that was evicted repeatedly.
    pub(super) fn repeated_evictions(&self) -> BTreeMap<MemberName, usize> {
        let repeated = self.0.iter().filter(|(_, series)| series.evictions >= LOOP_CRASHES);
        repeated.map(|(name, series)| (name.clone(), series.evictions)).collect()
    }
}

/// This member's probation.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Probation {
    /// When this process first finished joining.
    joined: Option<Timestamp>,
    /// The earlier processes with this member's name that peers saw crash.
    crashes: BTreeSet<BootId>,
    stalls: Stalls,
    /// The latest end of a probation that stalls have required.
    stalls_until: Option<Timestamp>,
    state: State,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    NotBegun,
    AfterCrashes,
    /// `is_known` says whether every peer has read the announcement.
    AfterStalls {
        is_known: bool,
    },
    Ended,
}

impl Probation {
    pub(in crate::node) const fn is_active(&self) -> bool {
        matches!(self.state, State::AfterCrashes | State::AfterStalls { .. })
    }

    pub(super) const fn is_after_stalls(&self) -> bool {
        matches!(self.state, State::AfterStalls { .. })
    }

    pub(in crate::node) fn awaits_views(&self) -> bool {
        self.state == State::AfterStalls { is_known: false }
    }

    /// Returns whether this member ranks its instances below their duplicates (R8). A peer that has not read the
    /// announcement may still yield to them, and then both instances would stop.
    pub(in crate::node) fn yields_to_duplicates(&self) -> bool {
        self.state == State::AfterStalls { is_known: true }
    }

    /// Waits for equal views again. A peer that returns from a partition may have missed the announcement.
    pub(in crate::node) const fn on_peer_added(&mut self) {
        if let State::AfterStalls { is_known } = &mut self.state {
            *is_known = false;
        }
    }

    /// Ends a running probation at an operator's request.
    pub(in crate::node) const fn lift(&mut self) {
        if self.is_active() {
            self.state = State::Ended;
        }
    }

    /// Returns when the probation ends, if one is required. Only a further stall renews one that has ended.
    fn renew(&mut self, joined: Timestamp) -> Option<Timestamp> {
        let stalls_until = length(self.stalls.count()).map(|it| self.stalls.last() + it);
        if stalls_until > self.stalls_until {
            self.stalls_until = stalls_until;
        } else if self.state == State::Ended {
            return None;
        }
        length(self.crashes.len()).map(|it| joined + it).max(self.stalls_until)
    }
}

/// Returns the length of the probation after this many crashes or stalls.
fn length(failures: usize) -> Option<Duration> {
    let further = failures.checked_sub(LOOP_CRASHES)?;
    PROBATION_SECONDS.into_iter().take(further + 1).max().map(Duration::from_secs)
}

impl Node {
    fn stall_check_interval(&self) -> Option<Duration> {
        self.session.capabilities.as_ref().map(|it| stalls::check_interval(it.detection))
    }

    /// Counts a stall if an input arrives long after a timer was due. Call this before the node's clock advances to `now`.
    pub(in crate::node) fn detect_stall(&mut self, now: Timestamp) {
        let Some(due) = self.timers.next().filter(|due| *due < now) else { return };
        let Some(interval) = self.stall_check_interval() else { return };
        if now.since(due) >= interval && now.since(self.now.mono) >= interval * 2 {
            self.failures.probation.stalls.add(now, SERIES_GAP);
            self.failures.invalidate();
        }
    }

    /// Begins, extends or ends this member's probation.
    pub(super) fn update_probation(&mut self) {
        let check_interval = self.stall_check_interval();
        let probation = &mut self.failures.probation;
        let Some(me) = self.session.me.as_ref().filter(|_| self.session.is_live()) else { return };
        let now = self.now.mono;
        let joined = *probation.joined.get_or_insert(now);
        let peers = || self.members.iter().filter(|it| it.info.id.boot != me.boot);
        let crashes = peers().filter_map(|it| it.failures.crash_loops.get(&me.name)).flatten();
        probation.crashes.extend(crashes.filter(|boot| **boot != me.boot));
        let evictions = peers().filter_map(|it| it.failures.evictions.get(&me.name)).max();
        probation.stalls.set_evictions(evictions.copied().unwrap_or(0));
        if let Some(interval) = check_interval.filter(|_| evictions.is_some()) {
            self.timers.arm_by(Timer::StallCheck, now + interval);
        }
        let Some(until) = probation.renew(joined) else { return };
        // An unstable member is better than none.
        if now >= until || !peers().any(Member::is_candidate) {
            probation.state = State::Ended;
            return self.update_cordon();
        }
        self.timers.arm(Timer::Probation, until);
        if probation.stalls_until.is_none() {
            probation.state = State::AfterCrashes;
        } else if !probation.is_after_stalls() {
            probation.state = State::AfterStalls { is_known: false };
            // The view must change even if this member is already cordoned.
            self.raise_view_barrier();
        } else if probation.awaits_views() && self.members.views_are_equal() {
            probation.state = State::AfterStalls { is_known: true };
            self.revisit_duplicates();
        }
        self.update_cordon();
    }

    /// Reconciles the local instances that have a duplicate, because their ranks have changed (R8).
    pub(super) fn revisit_duplicates(&mut self) {
        let duplicated = self.children.local().filter(|(_, child)| child.is_held_elsewhere());
        let ids: Vec<_> = duplicated.map(|(id, _)| id.clone()).collect();
        for id in &ids {
            self.children.revisit(id);
        }
    }
}
