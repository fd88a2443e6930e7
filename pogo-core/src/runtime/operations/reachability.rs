//! Reports the members that this member cannot call (R29).
//!
//! Only calls begin a report, so a cluster without calls needs no connections. A signal carries the report to all
//! members, because the operator may query any of them.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::{Instant, timeout_at};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    LOG,
    id::{ChildId, MemberName},
    invisible::Escaped,
    node::{Inspect, Signal},
    runtime::{child::reason::shorten, handle::supervisor::Supervisor},
};

/// The recipient of a signal is this prefix and a description. It is not a real child.
const PREFIX: &str = "@unreachable/";
/// A member publishes only 64 signals, and triggers need them too.
const MAX_REPORTS: usize = 8;
const REDIAL_INTERVAL: Duration = Duration::from_secs(2);

/// Redials the members that calls have failed to reach, and reports lasting failures. Ends with the supervisor.
pub(in crate::runtime) async fn monitor(member: Supervisor<()>, me: MemberName) {
    tokio::select! {
        biased;
        () = member.stopped() => {}
        () = report_failures(&member, &me) => {}
    }
}

async fn report_failures(member: &Supervisor<()>, me: &MemberName) {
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
            let Some(signal) = signal(me, callee, &failure.reason) else { continue };

            match reports.get(callee) {
                Some((raised, _)) if *raised == signal => continue,
                Some(_) => {}
                None if reports.len() >= MAX_REPORTS => continue,
                None => warn(callee, &failure.reason),
            }
            reports.insert(callee.clone(), (signal.clone(), member.raise(signal)));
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

fn warn(callee: &MemberName, reason: &str) {
    tracing::warn!(target: LOG, callee = %Escaped(callee), reason, "calls to another member fail");
}

fn signal(me: &MemberName, callee: &MemberName, reason: &str) -> Option<Signal> {
    let text = format!("{PREFIX}calls from {me} fail: {reason}").replace(char::is_control, " ");
    Some(Signal { child: ChildId::new(shorten(text)).ok()?, number: number(callee) })
}

fn number(callee: &MemberName) -> u64 {
    xxh3_64(callee.as_str().as_bytes())
}

/// Returns the live members that any member reports, each with a caller and the cause.
pub(in crate::runtime) fn unreachable_members(node: Inspect<'_>) -> Vec<(MemberName, String)> {
    let signals = node.signals();

    let describe = |callee: MemberName| {
        let number = number(&callee);
        let matching = signals.iter().filter(|it| it.number == number);
        let mut reports: Vec<_> =
            matching.filter_map(|it| it.child.as_str().strip_prefix(PREFIX)).collect();
        reports.sort_unstable();
        reports.dedup();

        let reason = match reports.as_slice() {
            [] => return None,
            [only] => (*only).to_owned(),
            [first, ..] => format!("{first} ({} members cannot call it)", reports.len()),
        };
        Some((callee, reason))
    };

    node.members().into_iter().filter_map(|it| describe(it.id.name)).collect()
}
