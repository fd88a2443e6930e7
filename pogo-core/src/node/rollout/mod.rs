//! Distinguishes the rejections of a broken release from those that are normal for a cluster (R31).
//!
//! The result only informs operators and probes. It never affects placement.

#[cfg(feature = "runtime")]
pub(crate) mod checks;

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use super::{Node, child::Child, cluster::Member};
use crate::{
    id::{BootId, ChildId, MemberName},
    time::Timestamp,
};

/// The limits on the departed members whose rejections are remembered, and on the reasons of each.
const FORMER_MEMBERS: usize = 16;
const FORMER_REASONS: usize = 256;

/// What this member knows about the order of joins, and about earlier processes.
#[derive(Debug, Clone, Default)]
pub(super) struct Rollout {
    /// A hybrid clock time that is later than the children and members in the first snapshot.
    pub(super) joined_at: Option<u64>,
    /// When this process read its first snapshot.
    synced_at: Timestamp,
    /// Hashes of the reasons that each departed member gave, oldest member first.
    pub(super) former_rejections: Vec<(MemberName, BTreeSet<u64>)>,
}

/// A member's rejection of a child that runs well on another member.
struct Rejection<'a> {
    id: &'a ChildId,
    reason: &'a str,
    holder: &'a Member,
}

pub(super) fn on_snapshot(node: &mut Node) {
    if node.rollout.joined_at.is_none() {
        let latest_member = node.members.iter().filter_map(joined_at).max().unwrap_or_default();
        node.rollout.joined_at =
            Some(latest_member.max(node.generators.hlc.last()).saturating_add(1));
        node.rollout.synced_at = node.now.mono;
    }
}

/// Remembers the normal rejections of a member, so that they do not count against its next process.
pub(super) fn before_departure(node: &mut Node, boot: BootId) {
    let Some(member) = node.members.get(boot) else { return };
    let name = member.info.id.name.clone();
    let mut reasons = BTreeSet::new();
    // A restart must not clear a broken release.
    if new_rejections(node, member).next().is_none() {
        reasons.extend(rejections(node, member).map(|it| xxh3_64(it.reason.as_bytes())));
    }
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

/// Returns `None` for an older release, which thus counts as having joined first.
fn joined_at(member: &Member) -> Option<u64> {
    member.record.as_ref()?.joined_at
}

/// Returns whether the child was created before the member joined. Only a start raises this clock value.
fn predates(child: &Child, member: &Member) -> bool {
    child.live_spec().is_some_and(|(_, version)| Some(version.hlc) < joined_at(member))
}

/// Returns the member on which the child's current spec runs without recent failures.
fn healthy_holder<'a>(node: &'a Node, child: &Child) -> Option<&'a Member> {
    let (_, version) = child.live_spec()?;
    if child
        .local()
        .is_some_and(|it| it.is_running() && it.version() == version && it.failures().is_clear())
    {
        return node.members.get(node.boot);
    }
    let mut running = child.reports().filter(|it| it.is_running());
    node.members.get(running.find(|it| it.report.version == version && it.report.failures == 0)?.by)
}

fn rejections<'a>(node: &'a Node, member: &'a Member) -> impl Iterator<Item = Rejection<'a>> {
    member.rejected.iter().filter_map(move |id| {
        let child = node.children.get(id)?;
        let (spec, _) = child.live_spec()?;
        let reason =
            child.rejection_by(member.info.id.boot).filter(|_| member.mismatch(spec).is_none())?;
        Some(Rejection { id, reason, holder: healthy_holder(node, child)? })
    })
}

/// Returns the rejections that this process of the member has introduced.
fn new_rejections<'a>(node: &'a Node, member: &'a Member) -> impl Iterator<Item = Rejection<'a>> {
    let records = node.members.iter().filter_map(|it| it.record.as_deref());
    let former = records
        .flat_map(|it| &it.former_rejections)
        .filter(|(name, _)| *name == member.info.id.name);
    let known_reasons: BTreeSet<u64> = former.flat_map(|(_, reasons)| reasons).copied().collect();
    rejections(node, member).filter(move |it| {
        // If only a later member can run the child, the update is the repair and must continue.
        let is_later = joined_at(member) > joined_at(it.holder);
        is_later
            && node.children.get(it.id).is_some_and(|child| predates(child, member))
            && !known_reasons.contains(&xxh3_64(it.reason.as_bytes()))
    })
}
