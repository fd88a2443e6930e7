//! Delivers a request to a child that runs on another member.

use std::{sync::Arc, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName},
    membership::MembershipError,
    node::{ChildInfo, PendingReason, Status},
    spec::limits,
};
use tokio::time::Instant;

use super::{
    Router,
    attempt::{AttemptError, decode_response, rejection},
    pool::{ConnectError, Fate, Slot},
    progress::Progress,
};
use crate::{
    calls::{
        directory::{ChildStatus, Target},
        error::CallError,
        outbound::{Outbound, SendError},
        request::CallRequest,
        wire::RequestHeader,
    },
    error::Stopped,
    messages::response::{Outcome, Replied, Unread},
};

/// If a call times out after waiting this long for a first connection, its error names the member.
const SLOW_CONNECT: Duration = Duration::from_millis(500);

impl Router {
    /// Makes one attempt to call the target on the member that runs the child `placed`: the target itself, or its shard.
    pub(super) async fn call_remote<E: CallRequest>(
        &self,
        target: &Target<'_>,
        placed: &ChildId,
        call: &E,
        deadline: Instant,
        progress: &Progress,
    ) -> Result<Replied<E::Reply>, AttemptError> {
        let id = target.id;
        let status = self.status(placed).await?;
        let kind = call.kind().filter(|_| placed == id);
        let is_degraded = self.is_degraded();
        let member = holder(id, kind, status.borrow().as_ref(), is_degraded)?;

        let slot = self.pool.slot(&member);
        let connection = tokio::select! {
            biased;
            connection = self.connection(id, &slot, &member, progress) => connection?.ok_or(AttemptError::Retry)?,
            // Connecting to a member that has left can take longer than the caller waits.
            () = slot.reaches(Fate::Left) => return Err(AttemptError::Retry),
            () = until(status.clone(), |child| is_elsewhere(child, &member)) => return Err(AttemptError::Retry),
        };

        let request = encode(id, call)?;
        let left = deadline.saturating_duration_since(Instant::now()).as_millis();
        let header = |number| RequestHeader::Call {
            number,
            within_ms: u64::try_from(left).unwrap_or(u64::MAX),
            child: id.clone(),
            kind: call.kind().unwrap_or_default().to_owned(),
            replies: E::REPLIES,
        };

        progress.set_may_be_delivered(true);
        let answer = tokio::select! {
            biased;
            answer = connection.send(header, &request) => answer,
            () = failed_over(&slot, &status, &member) => Err(SendError::ClosedAfterSend),
        };

        let answer = match answer {
            Ok(answer) => answer,
            Err(SendError::ClosedAfterSend) => {
                // The local view may still list the member's previous process.
                if let Some(lost_on) = target.lost_on {
                    lost_on.get_or_init(|| connection.process());
                }
                return Err(AttemptError::lost(id));
            }
            Err(before) => {
                progress.set_may_be_delivered(false);
                let busy = AttemptError::Fatal(CallError::Busy { id: id.clone() });
                return Err(if before == SendError::Full { busy } else { AttemptError::Retry });
            }
        };
        if matches!(answer.0, Outcome::Unread(_)) {
            progress.set_may_be_delivered(false);
        }

        let replied = decode_response(id, call, answer)?;
        // After a failover the successor may lack the state that this reply is based on.
        let is_replaced = slot.fate() >= Fate::Failed
            && (slot.fate() == Fate::Replaced
                || self.local_runs.run(id).is_some()
                || is_elsewhere(status.borrow().as_ref(), &member));
        if is_replaced { Err(AttemptError::lost(id)) } else { Ok(replied) }
    }

    /// Returns an established connection to `member`, opening one if necessary. Returns `None`
    /// after a temporary failure.
    async fn connection(
        &self,
        id: &ChildId,
        slot: &Arc<Slot>,
        member: &MemberName,
        progress: &Progress,
    ) -> Result<Option<Arc<Outbound>>, AttemptError> {
        let opened = tokio::select! {
            biased;
            opened = self.pool.connect(slot, member, &*self.directory) => opened,
            never = self.explain_wait(id, member, progress) => never,
        };
        progress.set_last_error(None);

        let error = match opened {
            Ok(connection) => return Ok(connection.established().await.then_some(connection)),
            Err(ConnectError::UnknownMember) => return Ok(None),
            Err(ConnectError::Stopped) => return Err(Stopped.into()),
            Err(ConnectError::Error(error)) => error,
        };
        self.pool.failures.note_call(member);

        let id = id.clone();
        let member = member.clone();
        let reason = error.to_string();
        if matches!(error, MembershipError::Misconfigured { .. }) {
            return Err(AttemptError::Fatal(CallError::Misconfigured { id, member, reason }));
        }
        let unreachable = CallError::NoWay { id, member, reason };
        if !error.is_retryable() {
            return Err(AttemptError::Fatal(unreachable));
        }
        progress.set_last_error(Some(unreachable));
        Ok(None)
    }

    /// Sets the error for a call that times out during an attempt to connect, as it does if a firewall drops packets.
    async fn explain_wait(&self, id: &ChildId, member: &MemberName, progress: &Progress) -> ! {
        let previous = self.pool.failures.note_call(member);
        if previous.is_none() {
            // Boxed, to keep the future of a call small.
            Box::pin(self.timer.sleep(SLOW_CONNECT)).await;
        }

        let reason =
            previous.unwrap_or_else(|| "the connection attempt has no response yet".to_owned());
        progress.set_last_error(Some(CallError::NoWay {
            id: id.clone(),
            member: member.clone(),
            reason,
        }));
        std::future::pending().await
    }
}

/// Returns the member to send a request to, given the child's status in the local view.
fn holder(
    id: &ChildId,
    kind: Option<&'static str>,
    child: Option<&ChildInfo>,
    is_degraded: bool,
) -> Result<MemberName, AttemptError> {
    let child = child.ok_or_else(|| AttemptError::Fatal(CallError::NotFound { id: id.clone() }))?;
    if kind.is_some_and(|kind| child.kind.as_str() != kind) {
        return Err(rejection(id, kind, Unread::OtherKind));
    }

    if matches!(child.status, Status::Idle) {
        return Err(AttemptError::Idle);
    }
    // A pause with a reason ends by itself.
    if matches!(child.status, Status::Paused) && child.waits_for.is_none() {
        return Err(AttemptError::Fatal(CallError::Paused { id: id.clone() }));
    }
    if is_degraded
        && let Status::Pending { why: PendingReason::OwnerStarting { owner } } = &child.status
    {
        return Ok(owner.clone());
    }

    // A child that waits for a restart has no run that could read the request.
    let awaits_restart =
        matches!(child.status, Status::Backoff { .. } | Status::Quarantined { .. });
    child.member.clone().filter(|_| !awaits_restart).ok_or(AttemptError::Retry)
}

/// Returns true if the child is listed on a member other than `member`.
fn is_elsewhere(child: Option<&ChildInfo>, member: &MemberName) -> bool {
    let owner = child.and_then(|child| child.member.as_ref());
    owner.is_some_and(|owner| owner != member)
}

/// Waits until the process of `slot` has failed, and the child no longer depends on it.
///
/// A move alone is no reason to give up. News of the move can overtake the response, and only the response says whether
/// the old instance read the request. A failure alone is no reason either, because it may be a false alarm.
async fn failed_over(slot: &Slot, status: &ChildStatus, member: &MemberName) {
    slot.reaches(Fate::Failed).await;

    // An idle child runs elsewhere only after a further call.
    let is_released = |child: Option<&ChildInfo>| {
        is_elsewhere(child, member) || child.is_some_and(|child| child.status == Status::Idle)
    };
    // Boxed, to keep the future of a call small.
    Box::pin(async {
        tokio::select! {
            biased;
            () = slot.reaches(Fate::Replaced) => {}
            () = until(status.clone(), is_released) => {}
        }
    })
    .await;
}

/// Waits until the child's status meets a condition.
async fn until(mut status: ChildStatus, is_met: impl Fn(Option<&ChildInfo>) -> bool) {
    if status.wait_for(|child| is_met(child.as_ref())).await.is_err() {
        // The supervisor has stopped, so the status will not change again.
        std::future::pending::<()>().await;
    }
}

fn encode(id: &ChildId, call: &impl CallRequest) -> Result<Vec<u8>, AttemptError> {
    let request = call.to_json().map_err(|error| invalid_request(id, &error))?;
    let len = request.len();
    let max = limits::CALL_BYTES;
    if len > max { Err(AttemptError::Fatal(CallError::TooLarge { len, max })) } else { Ok(request) }
}

fn invalid_request(id: &ChildId, error: &serde_json::Error) -> AttemptError {
    AttemptError::Fatal(CallError::Illegible { id: id.clone(), reason: error.to_string() })
}
