//! Delivers a request to a child that runs on this member.

use std::sync::Arc;

use tokio::{sync::oneshot, time::Instant};

use super::{
    Router,
    attempt::{AttemptError, decode_response, rejection},
    progress::Progress,
};
use crate::{
    calls::request::{CallRequest, PendingReply},
    child::run::Run,
    messages::response::{Replied, Unread},
};

impl Router {
    /// Makes one attempt to call a child that runs on this member.
    pub(super) async fn call_local<E: CallRequest>(
        &self,
        run: &Arc<Run>,
        call: &E,
        deadline: Instant,
        progress: &Progress,
    ) -> Result<Replied<E::Reply>, AttemptError> {
        let id = &run.start.child;
        if call.kind().is_some_and(|kind| run.start.spec.kind.as_str() != kind) {
            return Err(rejection(id, call.kind(), Unread::OtherKind));
        }

        let queued = call.put(run, deadline).map_err(|why| rejection(id, call.kind(), why))?;
        progress.set_may_be_delivered(true);
        let mut open = WithdrawGuard { run, envelope: queued.envelope, progress, is_over: false };

        let response = match queued.answer {
            PendingReply::Value(answer) => {
                answer.await.map(|result| result.map_err(|why| rejection(id, call.kind(), why)))
            }
            PendingReply::Json(answer) => {
                answer.await.map(|response| decode_response(id, call, response))
            }
            PendingReply::Nothing(reply) => Ok(Ok(Replied { reply, token: None })),
        };
        open.is_over = true;

        let Ok(replied) = response else {
            let (sender, cause) = oneshot::channel();
            run.explain_loss(move |panic| drop(sender.send(panic.unwrap_or_default().to_owned())));
            return Err(AttemptError::unanswered(id, cause.await.unwrap_or_default()));
        };
        if matches!(replied, Err(AttemptError::Retry)) {
            progress.set_may_be_delivered(false);
        }
        replied
    }
}

/// A guard that withdraws a request from the mailbox if its call is cancelled.
struct WithdrawGuard<'a> {
    run: &'a Arc<Run>,
    envelope: u64,
    progress: &'a Progress,
    is_over: bool,
}

impl Drop for WithdrawGuard<'_> {
    fn drop(&mut self) {
        if !self.is_over && self.run.mailbox.withdraw(self.run, self.envelope) {
            self.progress.set_may_be_delivered(false);
        }
    }
}
