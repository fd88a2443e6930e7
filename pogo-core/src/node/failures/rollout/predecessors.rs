//! Remembers the rejections that were normal for a departed member, so that they are no fault of its next process.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use super::{
    condition::{Condition, holder_in},
    stage_of, verdict_of,
};
use crate::{
    id::BootId,
    node::{
        Node,
        cluster::{Member, Members},
        wire::{Fault, TrialStage, reasons::Rejection},
    },
};

/// The limits on the departed members whose rejections are remembered, and on the reasons of each.
const FORMER_MEMBERS: usize = 16;
const FORMER_REASONS: usize = 256;

/// Hashes of the reasons for which a member's predecessor rejected children.
pub(super) struct KnownReasons(BTreeSet<u64>);

impl KnownReasons {
    pub(super) fn of(members: &Members, member: &Member) -> Self {
        let records = members.iter().filter_map(|it| it.record.as_deref());
        let former = records
            .flat_map(|it| &it.former_rejections)
            .filter(|(name, _)| *name == member.info.id.name);

        Self(former.flat_map(|(_, reasons)| reasons).copied().collect())
    }

    pub(super) fn contains(&self, reason: &str) -> bool {
        self.0.contains(&xxh3_64(reason.as_bytes()))
    }
}

pub(in crate::node) fn before_departure(node: &mut Node, boot: BootId) {
    let Some(member) = node.members.get(boot) else { return };

    // A restart must not clear a broken release.
    let has_passed =
        matches!(stage_of(member), None | Some(TrialStage::Passing | TrialStage::Proven));
    if !has_passed || fault_of(member).is_some() {
        return;
    }

    let name = member.info.id.name.clone();
    let reasons: BTreeSet<_> =
        rejection_reasons(node, member).map(|reason| xxh3_64(reason.as_bytes())).collect();
    let former = &mut node.rollout.former_rejections;
    if reasons.is_empty() && former.iter().all(|(it, _)| *it != name) {
        return;
    }

    former.retain(|(it, _)| *it != name);
    if !reasons.is_empty() {
        former.push((name, reasons.into_iter().take(FORMER_REASONS).collect()));
    }
    if former.len() > FORMER_MEMBERS {
        former.remove(0);
    }
    node.refresh_metadata();
}

/// Returns the fault that a member publishes.
pub(super) fn fault_of(member: &Member) -> Option<&Fault> {
    verdict_of(member)?.fault.as_ref()
}

/// Iterates over the reasons for which a member rejects children that run well on another member.
fn rejection_reasons<'a>(node: &'a Node, member: &'a Member) -> impl Iterator<Item = &'a str> {
    member.rejected.iter().filter_map(move |id| {
        let child = node.children.get(id)?;
        let (spec, _) = child.live_spec()?;
        let reason = child.rejection_by(member.info.id.boot).filter(|reason| {
            Rejection::parse(reason) == Rejection::Definite && member.mismatch(spec).is_none()
        })?;

        node.members.is_live(holder_in(Condition::Well, child, node.boot)?).then_some(reason)
    })
}
