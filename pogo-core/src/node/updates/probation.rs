//! Detects members that keep crashing, and keeps children away from them (R11).
//!
//! Peers count a member's crashes and publish them. The member's next process reads the count and
//! cordons itself for a while. Placement thus depends only on what each member says about itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    id::{BootId, MemberId, MemberName},
    node::{Node, cluster::Member, timers::Timer},
    time::Timestamp,
};

/// Crashes less than this far apart belong to one series.
const SERIES_GAP: Duration = Duration::from_secs(600);
/// The number of crashes in a series that make a crash loop. It is one less than the number that
/// quarantines a child, so that the child is tried on another member first.
const LOOP_CRASHES: usize = 2;
/// The length of a probation in seconds, after the second crash and each further one.
const PROBATION_SECONDS: [u64; 4] = [5, 20, 80, 300];

/// The recent crashes of other members.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct CrashHistory(BTreeMap<MemberName, Series>);

#[derive(Debug, Clone, Default)]
struct Series {
    boots: Vec<BootId>,
    last: Timestamp,
}

impl CrashHistory {
    pub(super) fn add(&mut self, member: &MemberId, now: Timestamp) {
        self.retract(member);
        let series = self.0.entry(member.name.clone()).or_default();
        if series.boots.len() >= LOOP_CRASHES + PROBATION_SECONDS.len() {
            series.boots.remove(0);
        }
        series.boots.push(member.boot);
        series.last = now;
    }

    /// Removes a process that turned out to be alive.
    pub(super) fn retract(&mut self, member: &MemberId) {
        if let Some(series) = self.0.get_mut(&member.name) {
            series.boots.retain(|boot| *boot != member.boot);
        }
    }

    pub(super) fn clear(&mut self, name: &MemberName) {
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
}

/// This member's probation. A process has at most one.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Probation {
    /// When this process first finished joining.
    joined: Option<Timestamp>,
    /// The earlier processes with this member's name that peers saw crash.
    crashes: BTreeSet<BootId>,
    state: State,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    NotBegun,
    Active,
    Ended,
}

impl Probation {
    pub(in crate::node) fn is_active(&self) -> bool {
        self.state == State::Active
    }

    /// Ends a running probation at an operator's request.
    pub(super) fn lift(&mut self) {
        if self.is_active() {
            self.state = State::Ended;
        }
    }

    fn length(&self) -> Option<Duration> {
        let further = self.crashes.len().checked_sub(LOOP_CRASHES)?;
        PROBATION_SECONDS.into_iter().take(further + 1).max().map(Duration::from_secs)
    }
}

impl Node {
    /// Begins, extends or ends this member's probation.
    pub(super) fn update_probation(&mut self) {
        let probation = &mut self.failures.probation;
        let Some(me) = self.session.me.as_ref().filter(|_| self.session.is_live()) else { return };
        if probation.state == State::Ended {
            return;
        }
        let now = self.now.mono;
        let joined = *probation.joined.get_or_insert(now);
        let peers = || self.members.iter().filter(|it| it.info.id.boot != me.boot);
        let crashes = peers().filter_map(|it| it.failures.crash_loops.get(&me.name)).flatten();
        probation.crashes.extend(crashes.filter(|boot| **boot != me.boot));
        let Some(length) = probation.length() else { return };
        // An unstable member is better than none.
        if now < joined + length && peers().any(Member::is_candidate) {
            probation.state = State::Active;
            self.timers.arm(Timer::Probation, joined + length);
        } else {
            probation.state = State::Ended;
        }
        self.update_cordon();
    }
}
