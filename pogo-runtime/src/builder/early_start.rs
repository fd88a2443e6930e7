//! Lets `Builder::start` return while the join still waits for the lease of a previous process (R13).
//!
//! The member cannot be checked before it has its name. A *scout* is checked in its place: a client with the same kinds,
//! which joins under a random name and leaves at once. The checks are repeated after the real join.

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use pogo_core::{
    id::{BootId, MemberName},
    invisible::Escaped,
    membership::{MembershipError, NameChoice, Role},
};
use tokio::{sync::oneshot, time::sleep};

use super::{admission::Admission, client_name, random};
use crate::{
    JOIN_LOG,
    driver::{
        process_abort::AbortPolicy,
        requirements::Requirements,
        startup::{Plan, launch},
    },
    error::StartError,
    handle::supervisor::Supervisor,
    messages::command::Command,
};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns a future for [`Plan::preflight`].
pub(super) fn preflight(
    plan: &Plan,
    admission: Admission,
) -> Result<BoxFuture<'static, Result<(), StartError>>, StartError> {
    let name = plan.joiner.join.name.wished().clone();
    let needs_name = !plan.requirements.may_change_name;
    let scout_plan = scout_plan(plan)?;

    let checks = async move {
        while !admission.membership.is_join_waiting_for_lease() {
            sleep(POLL_INTERVAL).await;
        }

        // The real join meets the same error, and decides whether to retry.
        let Some(scout) = Scout::join(scout_plan).await else { return pending().await };
        let verdict = admission.check(&scout.0).await;
        let may_be_taken = verdict.is_ok() && needs_name && scout.may_be_alive(name.clone()).await;
        scout.0.shutdown().await;

        if may_be_taken {
            return pending().await;
        }
        verdict?;
        tracing::info!(target: JOIN_LOG, name = %Escaped(&name), "starting before the join; requests wait for it");
        Ok(())
    };
    Ok(checks.boxed())
}

/// Returns the plan of a client that has the kinds of `plan`, but declares nothing.
fn scout_plan(plan: &Plan) -> Result<Plan, StartError> {
    let mut config = plan.config.clone();
    config.metadata.set_role(Role::Client);
    config.declared_lists = BTreeMap::new();
    config.http = None;

    let mut joiner = plan.joiner.clone();
    joiner.join.name = NameChoice::Exactly(client_name("scout")?);
    joiner.join.boot = BootId::from_random(u128::from_le_bytes(random()?));
    joiner.join.metadata = config.metadata.clone();

    Ok(Plan {
        joiner,
        requirements: Requirements::default(),
        config,
        kinds: plan.kinds.clone(),
        children: Vec::new(),
        sets: Vec::new(),
        clock: Arc::clone(&plan.clock),
        runtime: plan.runtime.clone(),
        abort_policy: AbortPolicy::Never,
        preflight: None,
        stop_request: None,
    })
}

/// A scout that has joined. It leaves when it is dropped.
struct Scout(Supervisor<()>);

impl Scout {
    async fn join(plan: Plan) -> Option<Self> {
        let (mut inner, _) = launch(plan).await.ok()?;
        // The handle of an application would warn when it is dropped.
        inner.detached = None;
        Some(Self(Supervisor::new(Arc::new(inner))))
    }

    /// Returns `false` if the member `name` is listed, and this process cannot connect to it for a call.
    ///
    /// That proves nothing, so it decides only when `start` returns. The join still waits for the lease.
    async fn may_be_alive(&self, name: MemberName) -> bool {
        let opening = self.0.inner.ask(|reply| Command::Connect(name, reply)).await;
        let Ok(Some(opening)) = opening else { return true };
        !matches!(opening.await, Err(MembershipError::Unavailable { .. }))
    }
}

impl Drop for Scout {
    fn drop(&mut self) {
        // Sending fails only if the scout has already stopped.
        drop(self.0.inner.commands.send(Command::Shutdown));
    }
}

/// Checks a member that has started early, once it has `joined`. The handle must not keep the member alive.
pub(super) async fn admit_later(
    member: Supervisor<()>,
    admission: Admission,
    joined: oneshot::Receiver<()>,
) {
    if joined.await.is_err() {
        return;
    }

    let command = match admission.check(&member).await {
        Ok(()) => Command::ChecksPassed,
        Err(_) if member.inner.commands.is_closed() => return,
        Err(error) => {
            member.inner.facts.start.refuse(error);
            Command::Shutdown
        }
    };
    // Sending fails only if the member has already stopped.
    drop(member.inner.commands.send(command));
}
