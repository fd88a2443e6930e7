//! Reports an unfinished restore in the status.

use pogo_core::{membership::Health, node::MemberView};
use pogo_runtime::{Supervisor, UnfinishedRestore};
use tokio::time::timeout;

use crate::{
    routes::services::READ_TIMEOUT,
    status::{ClusterStatus, Problem},
};

pub(super) enum RestoreStatus {
    Finished,
    Unfinished(UnfinishedRestore),
    Unknown,
}

impl RestoreStatus {
    pub(super) async fn read(supervisor: &Supervisor<()>, backend: &Health) -> Self {
        if *backend != Health::Healthy {
            return Self::Unknown;
        }

        match timeout(READ_TIMEOUT, supervisor.unfinished_restore()).await {
            Ok(Ok(restore)) => restore.map_or(Self::Finished, Self::Unfinished),
            Ok(Err(_)) | Err(_) => Self::Unknown,
        }
    }
}

impl ClusterStatus {
    /// Adds an unfinished restore as a problem of the queried member, so that `pogo wait` fails too.
    ///
    /// Call this last. A failed read counts only if no member has another problem, because that is its likely cause.
    pub(super) fn with_restore(mut self, members: &[MemberView], restore: RestoreStatus) -> Self {
        let Some(me) = members.iter().find(|it| it.is_me) else { return self };

        let (status, reason) = match restore {
            RestoreStatus::Unfinished(restore) => ("unfinished-restore", restore.to_string()),
            RestoreStatus::Unknown if self.problems.iter().all(|it| it.child.is_some()) => {
                let reason = "a read from its backend has failed or timed out, so this summary may be incomplete";
                ("degraded", reason.to_owned())
            }
            RestoreStatus::Finished | RestoreStatus::Unknown => return self,
        };

        self.problems.insert(0, Problem::of_member(&me.id.name, status, reason));
        self.healthy = false;
        self
    }
}
