//! What becomes of accepted changes where nobody but the members keeps them (R3).
//!
//! A change is accepted once somebody else has it, unless there is nobody else. It lives as long as
//! one of those who have it: where the last one ends, nobody can be held to the change any more.

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName},
    record::Stamp,
    time::Timestamp,
};

use super::World;
use crate::{
    fact::Fact,
    observation::Observation,
    oracle::{Change, Heard, Outcome},
    picture::Host,
    plan::BackendKind,
};

/// Whoever acknowledged a change may have ended this long before its author says so, and as much earlier
/// as its word is on the way.
const JUST_ENDED: Duration = Duration::from_secs(2);

impl World {
    /// Holds a member to what it says: a change of its own that it calls accepted is in other
    /// hands.
    pub(super) fn judge_acceptance(&mut self, host: &MemberName, child: &ChildId, stamp: Stamp) {
        if self.options.backend != BackendKind::Gossip || self.is_held_elsewhere(host, child, stamp)
        {
            return;
        }
        let Some(seen) = self.picture.hosts.get(host) else { return };
        let is_own = stamp.version.is_by(seen.boot);
        // A process that is joining may be refused and take what it has with it, so it is no company.
        let is_alone = !seen.sees.keys().any(|boot| *boot != seen.boot && seen.sees_member(*boot));
        // One that has not read a snapshot, or reads no more, may have it without showing that.
        // So may one that is late with everything.
        let all_show = self.picture.hosts.values().all(|other| {
            other.synced && !other.leaving && other.paused.is_none() && other.slow.is_zero()
        });
        // What a slow process has not got round to does not show either.
        let all_show = all_show && !self.is_anybody_late();
        // Its word may have waited for the end of a pause, or of a division.
        let heard = if self.last_end == Timestamp::ZERO {
            self.last_end
        } else {
            self.last_end.max(self.picture.disturbed)
        };
        let nobody_ended = self.now > heard + JUST_ENDED + self.picture.delay + self.longest_clog;
        if is_own && !is_alone && all_show && nobody_ended {
            let what = format!("accepts a change of {child} that no other member has");
            self.see(Fact::BackendBroke { host: host.clone(), what });
        }
    }

    /// Whether a member may truly say that there is no such child though there is one: over gossip,
    /// one that started while cut off from all others has heard of none.
    pub(super) fn may_not_know(&self) -> bool {
        self.options.backend == BackendKind::Gossip && self.picture.divided
    }

    /// What a member can know of a child over gossip. Islands outlast what made them: after a
    /// division, or once a process goes on, members meet only with the next dial (R12), and of two
    /// under one name each has a cluster of its own until then (R13). Who is in the member's view and
    /// answers is asked (R3), so what these have is known: a change that does not get round among
    /// them is lost.
    pub(super) fn heard_by(&self, host: &MemberName, child: &ChildId) -> Heard {
        if self.options.backend != BackendKind::Gossip {
            return Heard::All;
        }
        let others = self.hosts.keys().filter(|other| *other != host);
        let (near, far): (Vec<_>, Vec<_>) = others.partition(|other| self.is_in_reach(host, other));
        let known = near.into_iter().chain([host]).filter_map(|it| self.record_at(it, child));
        let newest = known.max();
        let version = newest.map(|(stamp, _)| stamp.version);
        // Who has not joined keeps records, too, and is not asked for them.
        // What waits for one that stands still is not seen.
        let is_paused = |other| self.picture.hosts.get(other).is_some_and(|it| it.paused.is_some());
        let is_unheard = |change: &Change| change.outcome == Outcome::Unknown;
        let may_wait = self.oracle.changes(child).iter().any(is_unheard);
        if far.into_iter().any(|other| {
            (may_wait && is_paused(other)) || self.backend.version_at(other, child) > version
        }) {
            Heard::UpTo(newest)
        } else {
            Heard::All
        }
    }

    /// Whether a member has had another in its view for long enough to have heard what that one has.
    fn is_in_reach(&self, host: &MemberName, other: &MemberName) -> bool {
        let lag = self.options.lag();
        let hosts = &self.picture.hosts;
        let (Some(here), Some(there)) = (hosts.get(host), hosts.get(other)) else { return false };
        let is_stalled = |name| self.picture.is_stalled(name, self.now, lag);
        let has_met = |one: &Host, other: &Host| {
            one.sees.contains_key(&other.boot)
                && one.view.get(&other.boot).is_none_or(|since| *since + lag <= self.now)
        };
        // It may have met the other only just before a division, or stood still since the last one,
        // and not know yet that the other holds it to be dead.
        !self.picture.divided
            && has_met(here, there)
            && has_met(there, here)
            && !is_stalled(host)
            && !is_stalled(other)
    }

    /// Whether a member may truly have read that there is no such child though there is one: the
    /// store has lost data, and another member puts it back, or just has (R15).
    pub(super) fn is_to_be_restored(&self, child: &ChildId) -> bool {
        let has_it = |host| self.record_at(host, child).is_some_and(|(_, live)| live);
        self.has_lost_data && self.hosts.keys().any(has_it)
    }

    /// Whether a member has ended the child itself, though it says that there is none: a store may
    /// lose the tombstone before it was acknowledged, and who has seen it puts it back (R15).
    pub(super) fn has_terminated(&self, host: &MemberName, child: &ChildId) -> bool {
        let boot = self.picture.hosts.get(host).map(|seen| seen.boot);
        let is_own = |stamp: Stamp| boot.is_some_and(|boot| stamp.version.is_by(boot));
        self.has_lost_data
            && self.record_at(host, child).is_some_and(|(stamp, live)| !live && is_own(stamp))
    }

    /// Whether what a member has read may be older than what another one is about to put back: a
    /// store that has lost data shows what was put back first (R15).
    pub(super) fn is_to_be_replaced(&self, host: &MemberName, child: &ChildId) -> bool {
        let here = self.record_at(host, child).map(|(stamp, _)| stamp);
        let is_newer = |there| self.record_at(there, child).map(|(stamp, _)| stamp) > here;
        self.has_lost_data && self.hosts.keys().any(is_newer)
    }

    /// A process has ended, or the backend has lost data: what they alone had may be lost.
    pub(super) fn lose_changes(&mut self) {
        if self.options.backend == BackendKind::Hub {
            return;
        }
        // States that were handed over are gone with them; one that stands still may not have them.
        let nobody_is_left =
            !self.picture.hosts.values().any(|host| host.joined && host.paused.is_none());
        if self.options.backend == BackendKind::Gossip && nobody_is_left {
            self.see(Fact::Disturbed("the last member has ended"));
            self.observe(&Observation::WritesLost);
        }
        let mut lost = Vec::new();
        for child in self.oracle.children() {
            for (index, change) in self.oracle.changes(child).iter().enumerate() {
                if let Outcome::Accepted { stamp: Some(stamp), .. } = change.outcome
                    && !self.backend.keeps(child, stamp)
                    && !self.expected_hosts().any(|host| self.has(host, child, stamp))
                {
                    lost.push((child.clone(), index));
                }
            }
        }
        for (child, index) in lost {
            self.oracle.answered(&child, index, Outcome::Unknown);
        }
    }

    fn is_held_elsewhere(&self, host: &MemberName, child: &ChildId, stamp: Stamp) -> bool {
        self.expected_hosts().any(|other| other != host && self.has(other, child, stamp))
    }

    fn has(&self, host: &MemberName, child: &ChildId, stamp: Stamp) -> bool {
        self.record_at(host, child).is_some_and(|(there, _)| there.version >= stamp.version)
            || self.backend.keeps_at(host, child, stamp)
    }
}
