//! Checks where a spec could run, without starting it.

use std::sync::Arc;

use pogo_core::{
    id::MemberName,
    node::{ChildInfo, Exclusion, Inspect, PendingReason, Status},
    spec::ChildSpec,
};

use crate::{error::Stopped, handle::supervisor::Supervisor};

/// The number of specs checked between two inputs of the driver.
const SPECS_PER_READ: usize = 512;

/// Calls `Child::accepts` on this member. That is application code, which may block or panic.
///
/// # Errors
/// Returns the reason why this member cannot run the spec.
pub fn accepts<B>(member: &Supervisor<B>, spec: &ChildSpec) -> Result<(), String> {
    let code = member.inner.kinds.code(&spec.kind);
    code.ok_or_else(|| format!("kind {} is unknown", spec.kind))?.accepts(&spec.args)
}

/// Returns, for each spec, the members that placement could choose, or the reason why there are none.
/// It takes cordons and drains into account.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
///
/// # Cancel safety
/// This method is cancel safe.
pub async fn eligible_members<B>(
    member: &Supervisor<B>,
    specs: &[Arc<ChildSpec>],
) -> Result<Vec<Result<Vec<MemberName>, PendingReason>>, Stopped> {
    let mut all = Vec::with_capacity(specs.len());
    for specs in specs.chunks(SPECS_PER_READ) {
        let specs = specs.to_vec();
        let read = member
            .read(move |node| specs.iter().map(|spec| eligible(node, spec)).collect::<Vec<_>>());
        all.extend(read.await?);
    }
    Ok(all)
}

fn eligible(node: Inspect<'_>, spec: &ChildSpec) -> Result<Vec<MemberName>, PendingReason> {
    let mut members = node.matching_members(spec)?;
    if node.child(&spec.id).is_some_and(|child| needs_no_start(node, child, spec)) {
        return Ok(members);
    }

    for (name, exclusion) in node.exclusions(spec) {
        // A joining member is about to be eligible.
        if !matches!(exclusion, None | Some(Exclusion::Joining)) {
            members.retain(|member| *member != name);
        }
    }

    if members.is_empty() { Err(PendingReason::NoMemberAvailable) } else { Ok(members) }
}

/// Returns whether the child is suspended, or keeps its instance because at most its labels change.
fn needs_no_start(node: Inspect<'_>, child: ChildInfo, spec: &ChildSpec) -> bool {
    let mut relabelled = spec.clone();
    relabelled.labels = child.labels;
    matches!(child.status, Status::Idle | Status::Paused)
        || (child.member.is_some() && node.has_spec(&relabelled))
}
