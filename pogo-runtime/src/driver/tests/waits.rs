//! Every reason for a wait appears in the status, the errors of calls and waits, and the log.

use std::{collections::BTreeMap, num::NonZeroU32, time::Duration};

use pogo_core::{
    id::ChildId,
    node::{ChildInfo, Event, PendingReason, Status},
    time::Timestamp,
};
use serde_json::{from_value, json};

use crate::{
    calls::router::progress::Progress,
    driver::monitoring::wait_log::{WaitLog, Warning},
    error::WaitError,
};

/// Returns words of a reason's text, and the reason of the next row. A new reason does not compile without a row.
fn row(reason: &PendingReason) -> (&'static str, Option<PendingReason>) {
    use PendingReason::*;
    let name = || "m".parse().unwrap();
    let size = NonZeroU32::MIN;
    let text = || "x".to_owned();
    let (words, next) = match reason {
        Joining => ("still loading", WaitingForMembers { have: 1, want: 3 }),
        WaitingForMembers { .. } => {
            ("members 1/3", NoMemberOffersKind { kind: "k".parse().unwrap() })
        }
        NoMemberOffersKind { .. } => {
            ("offers kind", NoMemberHasLabel { label: text(), value: text() })
        }
        NoMemberHasLabel { .. } => ("has x=x", NoMemberAllows { field: text(), value: text() }),
        NoMemberAllows { .. } => ("allows x", NoMemberAvailable),
        NoMemberAvailable => ("cordoned", ViewSettling),
        ViewSettling => ("see a new member", MassLoss),
        MassLoss => ("more than half", OwnerStarting { owner: name() }),
        OwnerStarting { .. } => ("for m to start", ClaimHeld { by: name() }),
        ClaimHeld { .. } => ("for m to release", FailoverDelay),
        FailoverDelay => ("for it to return", LeaseLapsed),
        LeaseLapsed => ("renew its lease", NoQuorum { size }),
        NoQuorum { .. } => ("no quorum", QuorumTooSmall { members: 3, size }),
        QuorumTooSmall { .. } => ("not a majority", HolderStops),
        HolderStops => ("stop deadline", HolderMayRun { member: name() }),
        HolderMayRun { .. } => return ("m may still run it", None),
        _ => panic!("add {reason:?} to this chain"),
    };
    (words, Some(next))
}

fn child(status: Status) -> ChildInfo {
    let child = json!({"id": "c", "kind": "k", "restarts": 0, "generation": 1, "labels": {},
        "status": {"state": "running"}});
    changed(from_value(child).unwrap(), |child| child.status = status)
}

fn changed(mut child: ChildInfo, change: impl FnOnce(&mut ChildInfo)) -> ChildInfo {
    change(&mut child);
    child
}

fn pending(id: &str, why: PendingReason) -> ChildInfo {
    changed(child(Status::Pending { why }), |child| child.id = id.parse().unwrap())
}

/// A log, with the children that its node would list.
#[derive(Default)]
struct Member {
    log: WaitLog,
    now: Timestamp,
    children: BTreeMap<ChildId, ChildInfo>,
}

impl Member {
    fn set(&mut self, child: ChildInfo) {
        self.log.note(self.now, &Event::Child(child.clone()));
        self.children.insert(child.id.clone(), child);
    }

    /// Advances the time, and returns the warnings.
    fn wait(&mut self, seconds: u64) -> Vec<Warning> {
        let end = self.now + Duration::from_secs(seconds);
        let mut warnings = Vec::new();
        while let Some(due) = self.log.next_sample().filter(|due| *due <= end) {
            let children = self.children.values();
            let pending = children.filter(|child| matches!(child.status, Status::Pending { .. }));
            let ids = pending.map(|child| child.id.clone());
            warnings.extend(self.log.sample(due, ids, |id| self.children.get(id).cloned()));
        }

        self.now = end;
        warnings
    }
}

#[test]
fn every_reason_is_in_the_status_the_errors_and_the_log() {
    let reasons = std::iter::successors(Some(PendingReason::Joining), |it| row(it).1);
    let pending = reasons.map(|why| (row(&why).0, child(Status::Pending { why })));
    let starting = ["the store has no epoch", "its checkpoint is missing"].map(|cause| {
        (cause, changed(child(Status::Starting), |child| child.waits_for = Some(cause.to_owned())))
    });
    for (words, child) in pending.chain(starting) {
        let id = child.id.clone();
        let within = Duration::from_secs(5);
        let call = Progress::default();
        call.note_status(Some(&child));
        let call = call.timed_out(&id, within);
        assert!(call.is_retryable() && !call.may_have_run());
        let wait = WaitError::Timeout { id, within, last: Some(Box::new(child.clone())) };
        let mut member = Member::default();
        member.set(child.clone());
        let [warning] = member.wait(600).try_into().expect(words);
        for text in
            [child.wait_reason().unwrap(), call.to_string(), wait.to_string(), warning.reason]
        {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}

#[test]
fn short_waits_are_not_logged_however_frequent() {
    let mut member = Member::default();
    for _ in 0..10 {
        member.set(child(Status::Running));
        member.set(pending("c", PendingReason::NoMemberAvailable));
        assert_eq!(member.wait(5), []);
    }
}

#[test]
fn ordinary_failover_is_not_logged_even_after_a_logged_wait() {
    let mut member = Member::default();
    member.set(pending("c", PendingReason::NoQuorum { size: NonZeroU32::MIN }));
    assert_eq!(member.wait(100).len(), 1);

    member.set(pending("c", PendingReason::HolderStops));
    assert_eq!(member.wait(30), []);
    assert_eq!(member.wait(5).len(), 1);
}

#[test]
fn wait_is_logged_once_for_each_reason() {
    let mut member = Member::default();
    let cordoned = pending("c", PendingReason::NoMemberAvailable);
    member.set(cordoned.clone());
    assert_eq!(member.wait(10).len(), 1);

    for _ in 0..3 {
        member.set(cordoned.clone());
        assert_eq!(member.wait(100), []);
    }
    assert_eq!(member.log.next_sample(), None);

    member.set(changed(cordoned, |child| child.waits_for = Some("it needs a voter".to_owned())));
    let [warning] = member.wait(10).try_into().unwrap();
    assert_eq!((warning.reason.as_str(), warning.remedy), ("it needs a voter", None));
}

#[test]
fn second_wait_within_a_minute_is_logged_later() {
    let mut member = Member::default();
    member.set(pending("c", PendingReason::NoMemberAvailable));
    assert_eq!(member.wait(10).len(), 1);

    member.set(child(Status::Running));
    member.set(pending("c", PendingReason::NoMemberAvailable));
    assert_eq!(member.wait(55), []);
    assert_eq!(member.wait(5).len(), 1);
}

#[test]
fn many_workers_take_few_lines_and_hide_no_other_job() {
    for (distinct_reasons, lines) in [(1, 1), (10_000, 4)] {
        let mut member = Member::default();
        for number in 0..10_000 {
            let value = (number % distinct_reasons).to_string();
            let why = PendingReason::NoMemberAllows { field: "tenant".to_owned(), value };
            member.set(pending(&format!("k/{number}"), why));
        }
        let relay = pending("relay", PendingReason::NoMemberAvailable);
        member.set(changed(relay, |child| child.kind = "relay".parse().unwrap()));

        let mut warnings = member.wait(600);
        assert_eq!(warnings.pop().unwrap().children, ["relay".parse::<ChildId>().unwrap()]);
        assert_eq!(warnings.len(), lines);
        assert_eq!(warnings.iter().map(|warning| warning.children.len()).sum::<usize>(), 10_000);
    }
}

#[test]
fn stuck_child_is_logged_once_with_a_remedy() {
    let mut member = Member::default();
    member.set(child(Status::Stuck));

    let [warning] = member.wait(600).try_into().unwrap();
    assert!(warning.remedy.unwrap().contains("`Builder::isolate`"));
}
