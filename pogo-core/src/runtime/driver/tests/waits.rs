//! Every reason for a wait appears in the status, the errors of calls and waits, and the log.

use std::{num::NonZeroU32, time::Duration};

use serde_json::{from_value, json};

use crate::{
    node::{ChildInfo, Event, PendingReason, Status},
    runtime::{
        calls::router::progress::Progress,
        driver::monitoring::wait_log::{SAMPLE_INTERVAL, WaitLog, Warning},
        error::WaitError,
    },
    time::Timestamp,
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
    };
    (words, Some(next))
}

fn child(status: Status) -> ChildInfo {
    let child = json!({"id": "c", "kind": "k", "restarts": 0, "generation": 1, "labels": {},
        "status": {"state": "running"}});
    ChildInfo { status, ..from_value(child).unwrap() }
}

/// Passes the events of one child to the log, takes a sample after each, and returns the warnings.
fn warnings(events: &[&[&ChildInfo]]) -> Vec<Warning> {
    let mut log = WaitLog::default();
    let mut now = Timestamp::ZERO;
    let mut all = Vec::new();
    let mut latest = None;
    for &children in events {
        for &child in children {
            log.note(now, &Event::Child(child.clone()));
            latest = Some(child);
        }
        now = now + SAMPLE_INTERVAL;
        if log.next_sample() == Some(now) {
            let pending = latest.filter(|it| matches!(it.status, Status::Pending { .. }));
            all.extend(
                log.sample(now, pending.map(|it| it.id.clone()).into_iter(), |_| latest.cloned()),
            );
        }
    }
    all
}

#[test]
fn every_reason_is_in_the_status_the_errors_and_the_log() {
    let reasons = std::iter::successors(Some(PendingReason::Joining), |it| row(it).1);
    let pending = reasons.map(|why| (row(&why).0, child(Status::Pending { why })));
    let starting = ["the store has no epoch", "its checkpoint is missing"]
        .map(|it| (it, ChildInfo { waits_for: Some(it.to_owned()), ..child(Status::Starting) }));
    for (words, child) in pending.chain(starting) {
        let id = child.id.clone();
        let within = Duration::from_secs(5);
        let call = Progress::default();
        call.note_status(Some(&child));
        let call = call.timed_out(&id, within);
        assert!(call.is_retryable() && !call.may_have_run());
        let wait = WaitError::Timeout { id, within, last: Some(Box::new(child.clone())) };
        let [warning] = warnings(&[&[&child], &[], &[&child], &[]]).try_into().expect(words);
        for text in
            [child.wait_reason().unwrap(), call.to_string(), wait.to_string(), warning.reason]
        {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}

#[test]
fn short_waits_are_not_logged_however_frequent() {
    let waiting = child(Status::Pending { why: PendingReason::ViewSettling });
    let running = child(Status::Running);
    let restart: &[_] = &[&running, &waiting];
    assert_eq!(warnings(&[restart; 4]), []);
}
