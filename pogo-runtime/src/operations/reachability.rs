//! Reports the members that cannot be called (R29).
//!
//! A member reports failed calls, the exits and freezes that its watches have observed, and its own lack of a call port. It dials only
//! members that calls have needed, so a cluster without calls needs no connections. A signal carries each report to all
//! members, because the operator may query any of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use futures_util::future::{OptionFuture, join};
use pogo_core::{
    id::MemberName,
    invisible::Escaped,
    membership::{MissingProof, Suspects, Symptom},
    node::Inspect,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use super::{member_report::MemberReport, missing_proof};
use crate::{
    LOG,
    handle::{signals::raise, supervisor::Supervisor},
};

/// A member publishes only 64 signals, and triggers need them too.
const MAX_REPORTS: usize = 8;
const REDIAL_INTERVAL: Duration = Duration::from_secs(2);
/// How often a member without a call port checks whether it needs one.
const NEED_CHECK_INTERVAL: Duration = Duration::from_secs(2);

const EXITED: &str = "its process has probably exited, because it has closed its connections and refuses new ones; \
                      its children move once its lease expires, or sooner if it has `failover`";
const SILENT: &str = "it has stopped answering, so it is frozen, overloaded or cut off; \
                      its children move once its lease expires, or sooner if it has `failover`";
const NO_PORT: &str = "it has entities or callable children, but no port for calls between members; on a store, \
                       set `calls=auto` instead of `calls=no` in each member's URL";

/// What the current session provides for calls.
#[derive(Debug, Clone)]
pub(crate) enum CallPort {
    /// The member accepts calls. It has the two channels if it watches other members, and is watched.
    Open(Option<Suspects>, Option<MissingProof>),
    Missing,
}

/// Maintains this member's reports. Ends with the supervisor.
pub(crate) async fn monitor(member: Supervisor<()>, mut port: watch::Receiver<CallPort>) {
    let report_each_session = async {
        loop {
            let current = port.borrow_and_update().clone();
            let report = async {
                match current {
                    CallPort::Open(suspects, reason) => {
                        let suspects = suspects.map(|suspects| report_suspects(&member, suspects));
                        let proof = reason.map(|reason| missing_proof::report(&member, reason));
                        join(OptionFuture::from(suspects), OptionFuture::from(proof)).await;
                    }
                    CallPort::Missing => report_missing_port(&member).await,
                }
                pending::<()>().await;
            };

            tokio::select! {
                biased;
                changed = port.changed() => if changed.is_err() { return },
                () = report => {}
            }
        }
    };

    tokio::select! {
        biased;
        () = member.stopped() => {}
        () = report_failures(&member) => {}
        () = report_each_session => {}
    }
}

/// Reports each suspect for as long as the backend lists it.
async fn report_suspects(member: &Supervisor<()>, mut suspects: Suspects) {
    let mut reports = BTreeMap::new();

    loop {
        let current = suspects.borrow_and_update().clone();
        reports.retain(|(suspect, symptom), _| current.get(suspect) == Some(symptom));
        for (suspect, symptom) in current.into_iter().take(MAX_REPORTS) {
            let cause = match symptom {
                Symptom::Closed => EXITED,
                Symptom::Silent => SILENT,
            };
            let Some(signal) = MemberReport::Unreachable(cause).encode(&suspect.name) else {
                continue;
            };
            reports.entry((suspect, symptom)).or_insert_with(|| raise(member, signal));
        }

        if suspects.changed().await.is_err() {
            return;
        }
    }
}

/// Reports this member for as long as others may want to call it.
async fn report_missing_port(member: &Supervisor<()>) {
    let Some(me) = own_name(member).await else { return };
    let Some(signal) = MemberReport::Unreachable(NO_PORT).encode(&me) else { return };

    let kinds = &member.inner.kinds;
    let has_entity_kinds = kinds.sharded().next().is_some()
        || kinds.names().any(|kind| kinds.is_unsharded_entity(kind));
    let mut report = None;

    loop {
        if has_entity_kinds || member.inner.router.local_runs.has_callable_run() {
            report.get_or_insert_with(|| raise(member, signal.clone()));
        } else {
            drop(report.take());
        }
        sleep(NEED_CHECK_INTERVAL).await;
    }
}

/// Redials the members that calls have failed to reach, and reports lasting failures.
async fn report_failures(member: &Supervisor<()>) {
    let router = &member.inner.router;
    let mut reports = BTreeMap::new();
    let mut next_redial = Instant::now();

    loop {
        let failures = router.dial_failures().current();
        reports.retain(|callee, _| failures.contains_key(callee));

        // A connection may need an address from the store, whose outage is not the callee's fault.
        for (callee, failure) in
            failures.iter().filter(|(_, it)| it.is_lasting && !router.is_degraded())
        {
            let Some(me) = own_name(member).await else { continue };
            let report = MemberReport::FailedCalls { caller: me.as_str(), reason: &failure.reason };
            let Some(signal) = report.encode(callee) else { continue };

            match reports.get(callee) {
                Some((raised, _)) if *raised == signal => continue,
                Some(_) => {}
                None if reports.len() >= MAX_REPORTS => continue,
                None => warn(callee, &failure.reason),
            }
            reports.insert(callee.clone(), (signal.clone(), raise(member, signal)));
        }

        let changed = router.dial_failures().changed();
        if failures.is_empty() {
            changed.await;
            next_redial = Instant::now() + REDIAL_INTERVAL;
        } else if timeout_at(next_redial, changed).await.is_err() {
            for callee in failures.keys() {
                router.redial(callee);
            }
            next_redial = Instant::now() + REDIAL_INTERVAL;
        }
    }
}

pub(super) async fn own_name(member: &Supervisor<()>) -> Option<MemberName> {
    member.read(|node| node.me().map(|me| me.name.clone())).await.ok().flatten()
}

fn warn(callee: &MemberName, reason: &str) {
    tracing::warn!(target: LOG, callee = %Escaped(callee), reason, "calls to another member fail");
}

/// Returns the live members that any member reports, each with the most specific reason.
pub fn unreachable_members(node: Inspect<'_>) -> Vec<(MemberName, String)> {
    let members = node.members();
    // A member that is alone needs no calls.
    if members.len() < 2 {
        return Vec::new();
    }
    let signals = node.signals();

    let describe = |callee: MemberName| {
        let reason = most_specific_reason(MemberReport::about(&callee, &signals))?;
        Some((callee, reason))
    };
    members.into_iter().filter_map(|member| describe(member.id.name)).collect()
}

/// Prefers a cause to the failed calls, which are only its symptom.
fn most_specific_reason(reports: Vec<MemberReport<'_>>) -> Option<String> {
    let mut causes = BTreeSet::new();
    let mut symptoms = BTreeSet::new();
    for report in reports {
        if let MemberReport::Unreachable(cause) = report {
            causes.insert(cause);
        } else if let MemberReport::FailedCalls { caller, reason } = report {
            symptoms.insert(format!("calls from {caller} fail: {reason}"));
        }
    }

    if let Some(cause) = causes.pop_first() {
        return Some(cause.to_owned());
    }

    let count = symptoms.len();
    let first = symptoms.pop_first()?;
    Some(if count == 1 { first } else { format!("{first} ({count} members cannot call it)") })
}
