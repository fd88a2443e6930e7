//! Makes workers singletons unless their mode is named, and refuses a member on which that cannot apply (R25).

use pogo_backend::Backends;
use pogo_core::{
    id::Kind,
    membership::{MemberStatus, Role},
    node::MemberView,
    spec::{ChildSpec, Exclusivity},
};

use super::Builder;
use crate::{error::StartError, handle::supervisor::Supervisor};

const NOT_A_VOTER: &str = "only voters run singletons, and this member does not vote: use a store, or declare the workers only on the voters";
const FEW_VOTERS: &str = "only voters run singletons, and most members that have these workers get no vote: use a store, or declare \
    the workers only on the voters";

impl<B: Backends> Builder<B> {
    /// Applies the default to the workers whose mode neither the builder nor their settings name.
    pub(super) fn make_workers_singletons(&mut self) -> Result<(), StartError> {
        if self.has_named_mode {
            return Ok(());
        }

        for kind in &self.config.paced_kinds {
            let mut has_default = false;

            for spec in self.sets.get_mut(kind.as_str()).into_iter().flatten() {
                has_default |= takes_default(spec)?;
                spec.exclusivity.get_or_insert(Exclusivity::Singleton);
            }
            for poller in self.pollers.iter_mut().filter(|poller| poller.kind == *kind) {
                has_default |=
                    poller.placeholder().map_or(Ok(true), |spec| takes_default(&spec))?;
                poller.defaults_to_singleton = true;
            }

            if has_default {
                self.default_workers.push(kind.clone());
            }
        }
        Ok(())
    }

    /// Fails if this member should run workers that only a voter can run.
    pub(super) fn check_role_for_workers(&self) -> Result<(), StartError> {
        let metadata = &self.config.metadata;
        let runs_children = metadata.role() == Role::NonVoter && metadata.weight > 0;

        let kind = self.default_workers.first().filter(|_| runs_children);
        kind.map_or(Ok(()), |kind| Err(refusal(kind, NOT_A_VOTER)))
    }
}

/// Returns whether a worker names no mode. Fails if its settings then need one.
fn takes_default(spec: &ChildSpec) -> Result<bool, StartError> {
    if spec.exclusivity.is_some() {
        return Ok(false);
    }

    spec.fits(Exclusivity::Singleton).map_err(|error| refusal(&spec.kind, &error.to_string()))?;
    Ok(true)
}

/// Fails if far more members offer `kind` than have seats as voters. Up to twice as many can be part of a deploy.
pub(super) async fn admit(
    member: &Supervisor<()>,
    kind: &Kind,
    quorum: u32,
) -> Result<(), StartError> {
    // The handle of a member that has stopped reports that itself.
    let members = member.members().await.unwrap_or_default();
    let would_run = |member: &&MemberView| {
        member.kinds.contains(kind)
            && member.weight > 0
            && member.role != Role::Client
            && member.status != MemberStatus::Draining
    };

    let seats = 2 * quorum as usize - 1;
    if members.iter().filter(would_run).count() > 2 * seats {
        return Err(refusal(kind, FEW_VOTERS));
    }
    Ok(())
}

/// Adds the remedy of another mode, if `error` refuses singletons and `kind` has them only by default.
pub(super) fn explain(error: StartError, kind: Option<&Kind>) -> StartError {
    let concerns_singletons = matches!(
        error,
        StartError::SingletonNeedsQuorum { .. }
            | StartError::ClaimsTooWeak { .. }
            | StartError::MayLoseClaims { .. }
            | StartError::LeaseTooShort { .. }
    );

    match kind {
        Some(kind) if concerns_singletons => refusal(kind, &error.to_string()),
        Some(_) | None => error,
    }
}

fn refusal(kind: &Kind, reason: &str) -> StartError {
    StartError::WorkersNeedMode { kind: kind.clone(), reason: reason.to_owned() }
}
