//! The checks that can refuse a member after it has joined. It takes no child until they have passed (R13).

use std::{sync::Arc, time::Duration};

use pogo_core::{
    id::Kind,
    membership::{Membership, Role},
};
use pogo_membership_memory as memory;

use super::{compatibility, durability, non_voters, worker_mode};
use crate::{error::StartError, handle::supervisor::Supervisor, operations::shards};

/// What a member needs from the cluster that it has joined.
#[derive(Clone)]
pub(super) struct Admission {
    pub(super) membership: Arc<dyn Membership>,
    pub(super) role: Role,
    pub(super) timeout: Duration,
    /// Whether the member stores state, and its operator has not accepted a loss.
    pub(super) protects_state: bool,
    /// Whether the member has exclusive children, and its operator has not accepted best-effort claims.
    pub(super) checks_claims: bool,
    /// The kinds of workers that are singletons only by default.
    pub(super) default_workers: Vec<Kind>,
}

impl Admission {
    /// Returns the reason if `member` cannot stay. The caller must then shut it down.
    pub(super) async fn check(&self, member: &Supervisor<()>) -> Result<(), StartError> {
        let backend = self.membership.name();
        if self.role != Role::Voter {
            non_voters::admit(member, backend, self.timeout).await?;
        }
        if backend != memory::NAME {
            compatibility::admit(member, self.timeout).await?;
        }
        if self.protects_state {
            durability::admit(&member.access(), &*self.membership).await?;
        }
        if self.checks_claims {
            durability::check_claims(&*self.membership)
                .map_err(|error| worker_mode::explain(error, self.default_workers.first()))?;
        }
        if let Some(quorum) =
            self.membership.capabilities().quorum.filter(|_| self.role != Role::Client)
        {
            for kind in &self.default_workers {
                worker_mode::admit(member, kind, quorum.get()).await?;
            }
        }

        shards::admit(member, backend).await
    }
}
