//! Lets an application ask the poller of a list for a poll (R33).

use std::time::Duration;

use futures_util::FutureExt;
use pogo_core::id::IdError;
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::polled_list::poller_name;
use crate::{
    calls::error::CallError,
    child::{context::ChildContext, mailbox::reply::ReplyTo, protocol::Protocol},
    handle::supervisor::Supervisor,
};

/// Covers a poll in progress and the requested one, each with its query.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The reason why a poll has failed, if it has.
type Outcome = Option<String>;

/// The reason why the workers may not follow the latest result of their query.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PollError {
    /// The job's name is invalid.
    #[error(transparent)]
    Name(#[from] IdError),
    /// The poller has not responded. For example, it is paused, or the job has no query.
    #[error("cannot reach the poller: {0}")]
    Call(#[from] CallError),
    /// The query has failed, a row is invalid, or the list could not be applied.
    #[error("{0}")]
    Failed(String),
}

/// Makes the poller of `kind` run its query now, and waits until it has applied the result.
///
/// # Errors
/// Returns [`PollError`] if that is not confirmed.
pub async fn poll_now(member: &Supervisor<()>, kind: &str) -> Result<(), PollError> {
    let poller = poller_name(kind).parse()?;
    let response = member.call_json(&poller, RawValue::NULL, TIMEOUT).await?;

    let outcome: Outcome =
        serde_json::from_str(response.reply.get()).unwrap_or_else(|error| Some(error.to_string()));
    outcome.map_or(Ok(()), |reason| Err(PollError::Failed(reason)))
}

/// The requests that one poll answers. Each was made before its query began.
#[derive(Default)]
pub(super) struct Requests(Vec<ReplyTo<Outcome>>);

impl Requests {
    /// Waits for `delay`, or until there is a request. Returns `None` if the poller must stop.
    pub(super) async fn wait(cx: &ChildContext, delay: Duration) -> Option<Self> {
        let Ok(first) = timeout(delay, next(cx)).await else { return Some(Self::default()) };

        let mut replies = vec![first?];
        replies.extend(std::iter::from_fn(|| next(cx).now_or_never().flatten()));
        Some(Self(replies))
    }

    pub(super) fn answer(self, outcome: Option<&str>) {
        for reply in self.0 {
            reply.send(outcome.map(str::to_owned));
        }
    }
}

/// Unlike `next_request`, this does not make the member need a port for calls. Most services never ask for a poll.
async fn next(cx: &ChildContext) -> Option<ReplyTo<Outcome>> {
    let ((), reply) = cx.run.mailbox.next_until_stopped::<Protocol<(), Outcome>>(&cx.run).await?;
    Some(reply)
}
