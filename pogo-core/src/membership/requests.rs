//! Session operations as request and response values, for backends that handle them all in one
//! function.

use std::fmt::Debug;

use async_trait::async_trait;

use super::{
    ClaimOutcome, Claims, MemberStatus, MembershipError, OwnedUpdate, Put, PutOutcome,
    SharedRecords,
};
use crate::record::{Key, Record};

/// A request from a member to its backend session.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum MembershipRequest {
    /// [`Presence::set_status`](super::Presence::set_status).
    SetStatus(MemberStatus),
    /// [`Presence::publish`](super::Presence::publish). At most one is in flight.
    Publish(Vec<OwnedUpdate>),
    /// [`SharedRecords::put`].
    Put(Vec<Put>),
    /// [`SharedRecords::get`].
    Get(Vec<Key>),
    /// [`Claims::acquire`].
    Acquire(Vec<Key>),
    /// [`Claims::release`].
    Release(Vec<Key>),
    /// [`Presence::leave`](super::Presence::leave).
    Leave,
}

/// The response to a [`MembershipRequest`].
#[derive(Debug, Clone)]
#[non_exhaustive]
#[doc(alias = "response")]
pub enum Answer {
    /// A `SetStatus`, `Publish`, `Release` or `Leave` request succeeded.
    Done,
    /// The response to `Put`: one outcome per record, in order.
    Put(Vec<PutOutcome>),
    /// The response to `Get`: one record per key, in order.
    Got(Vec<Option<Record>>),
    /// The response to `Acquire`: one outcome per key, in order.
    Acquired(Vec<ClaimOutcome>),
    /// The request failed.
    Failed(MembershipError),
}

/// A handler for all session requests. Implementing it also implements [`SharedRecords`] and
/// [`Claims`].
#[async_trait]
pub trait Answers: Debug + Send + Sync + 'static {
    /// Executes `request` and returns the matching response variant.
    async fn answer(&self, request: MembershipRequest) -> Answer;

    /// Executes a request that returns no value.
    ///
    /// # Errors
    /// Returns the request's [`MembershipError`].
    async fn done(&self, request: MembershipRequest) -> Result<(), MembershipError> {
        match self.answer(request).await {
            Answer::Done => Ok(()),
            Answer::Failed(error) => Err(error),
            Answer::Put(_) | Answer::Got(_) | Answer::Acquired(_) => Err(UNEXPECTED_RESPONSE),
        }
    }
}

/// The error for a response variant that does not match its request.
const UNEXPECTED_RESPONSE: MembershipError =
    MembershipError::Unsupported { backend: "this backend", what: "this request" };

#[async_trait]
impl<T: Answers> SharedRecords for T {
    async fn put(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError> {
        match self.answer(MembershipRequest::Put(batch)).await {
            Answer::Put(outcomes) => Ok(outcomes),
            Answer::Failed(error) => Err(error),
            Answer::Done | Answer::Got(_) | Answer::Acquired(_) => Err(UNEXPECTED_RESPONSE),
        }
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError> {
        match self.answer(MembershipRequest::Get(keys.to_vec())).await {
            Answer::Got(records) => Ok(records),
            Answer::Failed(error) => Err(error),
            Answer::Done | Answer::Put(_) | Answer::Acquired(_) => Err(UNEXPECTED_RESPONSE),
        }
    }
}

#[async_trait]
impl<T: Answers> Claims for T {
    async fn acquire(&self, keys: &[Key]) -> Result<Vec<ClaimOutcome>, MembershipError> {
        match self.answer(MembershipRequest::Acquire(keys.to_vec())).await {
            Answer::Acquired(outcomes) => Ok(outcomes),
            Answer::Failed(error) => Err(error),
            Answer::Done | Answer::Put(_) | Answer::Got(_) => Err(UNEXPECTED_RESPONSE),
        }
    }

    async fn release(&self, keys: &[Key]) -> Result<(), MembershipError> {
        self.done(MembershipRequest::Release(keys.to_vec())).await
    }
}
