//! Tracks the voters that have failed, until they return or are replaced.
//!
//! An orchestrator may replace a crashed process under another name, as a Kubernetes Deployment does. Each voter with a
//! new name therefore replaces one failed voter whose kinds it offers. This affects only the status and the metrics.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{BootId, Kind, MemberId, MemberName},
    membership::{DownReason, Role},
    node::MemberView,
    time::Timestamp,
};

/// How long a failed member counts as missing.
const MISSING_FOR: Duration = Duration::from_hours(1);
/// Maximum number of departed members tracked.
const MAX_DEPARTED: usize = 256;

#[derive(Debug, Default)]
pub(super) struct MissingMembers {
    live: BTreeMap<BootId, Member>,
    /// The voters that have left or failed. If one returns, its name is not new.
    departed: BTreeMap<MemberName, Departure>,
}

#[derive(Debug)]
struct Member {
    id: MemberId,
    role: Role,
    kinds: BTreeSet<Kind>,
    first_seen: Timestamp,
    /// Whether the member has a new name, and has not replaced another yet.
    is_additional: bool,
}

#[derive(Debug)]
struct Departure {
    member: Member,
    at: Timestamp,
    /// Whether the member failed and has not been replaced.
    has_left_gap: bool,
}

impl MissingMembers {
    /// Notes a member that has joined or changed. `detection` is the backend's detection window.
    pub(super) fn on_member(&mut self, now: Timestamp, view: &MemberView, detection: Duration) {
        let name = &view.id.name;
        let is_known = self.departed.remove(name).is_some() || self.is_live(name);
        let earlier = self.live.remove(&view.id.boot);
        let mut member = Member {
            id: view.id.clone(),
            role: view.role,
            kinds: view.kinds.clone(),
            first_seen: earlier.as_ref().map_or(now, |earlier| earlier.first_seen),
            is_additional: earlier.map_or(!is_known, |earlier| earlier.is_additional),
        };

        for departure in self.departed.values_mut().filter(|departure| departure.is_missing(now)) {
            member.try_to_replace(departure, detection);
        }
        self.live.insert(view.id.boot, member);
    }

    pub(super) fn on_member_gone(
        &mut self,
        now: Timestamp,
        id: &MemberId,
        reason: DownReason,
        detection: Duration,
    ) {
        let Some(member) = self.live.remove(&id.boot) else { return };
        // A new incarnation may have joined before the old one was declared failed.
        if member.role != Role::Voter || self.is_live(&id.name) {
            return;
        }

        let mut departure =
            Departure { member, at: now, has_left_gap: reason == DownReason::Failed };
        for member in self.live.values_mut() {
            member.try_to_replace(&mut departure, detection);
        }
        self.departed.insert(id.name.clone(), departure);

        if self.departed.len() > MAX_DEPARTED {
            self.drop_oldest(now);
        }
    }

    pub(super) fn is_client(&self, id: &MemberId) -> bool {
        self.live.get(&id.boot).is_some_and(|member| member.role == Role::Client)
    }

    /// Iterates over the names of the missing members, in order.
    pub(super) fn names(&self, now: Timestamp) -> impl Iterator<Item = &MemberName> {
        let missing = self.departed.values().filter(move |departure| departure.is_missing(now));
        missing.map(|departure| &departure.member.id.name)
    }

    fn is_live(&self, name: &MemberName) -> bool {
        self.live.values().any(|member| member.id.name == *name)
    }

    /// Drops the oldest departure. Those of missing members are dropped last.
    fn drop_oldest(&mut self, now: Timestamp) {
        let departures = self.departed.values();
        let oldest = departures.min_by_key(|departure| (departure.is_missing(now), departure.at));

        if let Some(name) = oldest.map(|departure| departure.member.id.name.clone()) {
            self.departed.remove(&name);
        }
    }
}

impl Member {
    fn try_to_replace(&mut self, departure: &mut Departure, detection: Duration) {
        let is_suitable = self.is_additional
            && self.role == Role::Voter
            && self.kinds.is_superset(&departure.member.kinds);

        if departure.has_left_gap && is_suitable && self.joined_after_crash(departure, detection) {
            departure.has_left_gap = false;
            self.is_additional = false;
        }
    }

    fn joined_after_crash(&self, departure: &Departure, detection: Duration) -> bool {
        if self.first_seen > departure.at {
            return true;
        }

        // A replacement can join before the crash is detected. Members that started together do not replace each other.
        // An incarnation is a start time in milliseconds.
        let start = |member: &Self| Duration::from_millis(member.id.incarnation.get());
        let started_later = start(self).saturating_sub(start(&departure.member)) > detection;

        started_later && departure.at.since(self.first_seen) <= detection
    }
}

impl Departure {
    fn is_missing(&self, now: Timestamp) -> bool {
        self.has_left_gap && now.since(self.at) <= MISSING_FOR
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const DETECTION: Duration = Duration::from_secs(15);

    fn at(second: u64) -> Timestamp {
        Timestamp::ZERO + Duration::from_secs(second)
    }

    fn view(name: &str, second: u64) -> MemberView {
        let id =
            json!({"name": name, "incarnation": second * 1000, "boot": format!("{second:032x}")});
        let view = json!({"id": id, "status": "active", "cordoned": false, "weight": 1, "labels": {},
            "kinds": ["worker"], "version": "1", "is_me": false});
        serde_json::from_value(view).unwrap()
    }

    fn three_members() -> MissingMembers {
        let mut members = MissingMembers::default();
        for (name, second) in [("a", 1), ("b", 2), ("c", 3)] {
            join(&mut members, name, second);
        }
        members
    }

    fn join(members: &mut MissingMembers, name: &str, second: u64) {
        members.on_member(at(second), &view(name, second), DETECTION);
    }

    fn depart(members: &mut MissingMembers, name: &str, second: u64, reason: DownReason) {
        let member = members.live.values().find(|member| member.id.name.as_str() == name);
        let id = member.unwrap().id.clone();
        members.on_member_gone(at(second), &id, reason, DETECTION);
    }

    fn missing(members: &MissingMembers) -> Vec<&str> {
        members.names(at(200)).map(MemberName::as_str).collect()
    }

    #[test]
    fn new_member_replaces_only_one_failed_member() {
        let mut members = three_members();
        depart(&mut members, "a", 100, DownReason::Failed);
        depart(&mut members, "b", 100, DownReason::Failed);

        // A change of its status reports the member again.
        join(&mut members, "d", 110);
        join(&mut members, "d", 110);

        assert_eq!(missing(&members), ["b"]);
        assert_eq!(members.names(at(101) + MISSING_FOR).count(), 0);
    }

    #[test]
    fn replacement_may_join_one_detection_window_before_the_failure() {
        for (joined, expected) in [(90, &[][..]), (80, &["a"])] {
            let mut members = three_members();
            join(&mut members, "d", joined);
            depart(&mut members, "a", 100, DownReason::Failed);

            assert_eq!(missing(&members), expected);
        }
    }

    #[test]
    fn members_that_start_together_do_not_replace_each_other() {
        let mut members = three_members();
        depart(&mut members, "a", 4, DownReason::Failed);

        assert_eq!(missing(&members), ["a"]);
    }

    #[test]
    fn restarted_member_observer_and_non_voter_replace_no_member() {
        let mut members = three_members();
        depart(&mut members, "a", 100, DownReason::Failed);

        depart(&mut members, "b", 110, DownReason::Left);
        join(&mut members, "b", 120);
        let mut observer = view("observer", 130);
        observer.kinds = BTreeSet::new();
        members.on_member(at(130), &observer, DETECTION);
        let mut non_voter = view("non-voter", 140);
        non_voter.role = Role::NonVoter;
        members.on_member(at(140), &non_voter, DETECTION);

        assert_eq!(missing(&members), ["a"]);
    }
}
