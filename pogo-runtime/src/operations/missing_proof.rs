//! Reports that no peer could prove a member's death (R53).
//!
//! A signal carries the reason to all members, because the operator may query any of them.

use std::collections::BTreeMap;

use pogo_core::{
    membership::MissingProof,
    node::{Inspect, Signal},
};

use super::{member_report::MemberReport, reachability::own_name};
use crate::handle::{signals::raise, supervisor::Supervisor};

/// The number of members that a notice names.
const MAX_NAMES: usize = 5;

/// Publishes the backend's current reason, until the session ends.
pub(super) async fn report(member: &Supervisor<()>, mut reasons: MissingProof) {
    loop {
        let reason = *reasons.borrow_and_update();
        let _raised = signal(member, reason).await.map(|signal| raise(member, signal));

        if reasons.changed().await.is_err() {
            return;
        }
    }
}

async fn signal(member: &Supervisor<()>, reason: Option<&str>) -> Option<Signal> {
    MemberReport::MissingProof(reason?).encode(&own_name(member).await?)
}

/// Returns one notice for each reason that live members report.
pub fn proof_notices(node: Inspect<'_>) -> Vec<String> {
    let signals = node.signals();

    let mut members_by_reason = BTreeMap::<&str, Vec<String>>::new();
    for member in node.members() {
        let reports = MemberReport::about(&member.id.name, &signals);
        let reason = reports.into_iter().rev().find_map(|report| {
            if let MemberReport::MissingProof(reason) = report { Some(reason) } else { None }
        });
        if let Some(reason) = reason {
            members_by_reason.entry(reason).or_default().push(member.id.name.to_string());
        }
    }

    members_by_reason.into_iter().map(|(reason, names)| describe(reason, names)).collect()
}

fn describe(reason: &str, mut names: Vec<String>) -> String {
    let omitted = names.len().saturating_sub(MAX_NAMES);
    names.truncate(MAX_NAMES);
    names.extend((omitted > 0).then(|| format!("{omitted} more")));

    let names = names.join(", ");
    format!(
        "singletons would wait for a timeout after a kill of {names}, because no peer could prove the death: {reason}"
    )
}
