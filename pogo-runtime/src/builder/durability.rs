//! Keeps a member that stores state from starting where that state would be lost, or may already have been.

use pogo_core::membership::{Guarantee, Membership, MembershipError};

use crate::{
    error::StartError,
    handle::access::{Access, AccessError},
};

/// Fails if the backend is known to lose acknowledged writes. A store finds that out only when it joins.
pub(super) fn check_loss_risk(membership: &dyn Membership) -> Result<(), StartError> {
    let risk = membership.capabilities().loss_risk;
    risk.map_or(Ok(()), |reason| Err(StartError::MayLoseState { reason }))
}

/// Fails if the join has shown that the store can lose the claims of strict children.
pub(super) fn check_claims(membership: &dyn Membership) -> Result<(), StartError> {
    let capabilities = membership.capabilities();
    let claims = capabilities.claims;
    if claims != Guarantee::BestEffort {
        return Ok(());
    }

    // Removing a risk to the state does not make the claims of such a backend safe, if it has replicas.
    match capabilities.loss_risk.filter(|_| !capabilities.join_decides_claims) {
        Some(reason) => Err(StartError::MayLoseClaims { reason }),
        None => Err(StartError::ClaimsTooWeak { backend: membership.name(), claims }),
    }
}

/// Checks the backend of a member that has just joined, and has not written yet.
pub(super) async fn admit(member: &Access, membership: &dyn Membership) -> Result<(), StartError> {
    check_loss_risk(membership)?;
    if !membership.capabilities().is_founded_by_operator {
        return Ok(());
    }

    let backend = membership.name();
    match member.retrying(|| is_founded(member, backend)).await {
        // The handle of a member that has stopped reports that itself.
        Ok(true) | Err(AccessError::Stopped(_)) => Ok(()),
        Ok(false) => Err(StartError::EmptyStore { backend }),
        Err(AccessError::Backend(source)) => Err(StartError::Join { backend, source }),
    }
}

/// Returns whether the store has an epoch or a child. A cluster without strict children may never have had an epoch.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
async fn is_founded(member: &Access, backend: &'static str) -> Result<bool, AccessError> {
    if member.token_epoch(0).await?.is_some() {
        return Ok(true);
    }

    let has_children = member.read(|node| node.has_children()).await?;
    let reason = "this member is still reading the store".to_owned();
    Ok(has_children.ok_or(MembershipError::Unavailable { backend, reason })?)
}
