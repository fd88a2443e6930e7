//! Session operations as request and response values, for backends that handle them all in one
//! function.

use std::{fmt::Debug, num::NonZeroU32};

use async_trait::async_trait;

use super::{
    ClaimOutcome, Claims, DumpCursor, DumpPage, MemberStatus, MembershipError, OwnedUpdate, Put,
    PutOutcome, SharedRecords, TokenEpoch,
    rows::{RowRequest, RowResponse, Rows},
};
use crate::record::{Key, Record, Stamp};

/// A request from a member to its backend session.
#[derive(Debug, Clone)]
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
    /// [`SharedRecords::collect`].
    Collect(Vec<(Key, Stamp)>),
    /// [`Claims::epoch`].
    Epoch(u64),
    /// [`SharedRecords::put_to_quorum`].
    PutToQuorum(Vec<Put>, NonZeroU32),
    /// [`SharedRecords::get_from_quorum`].
    GetFromQuorum(Vec<Key>, NonZeroU32),
    /// [`SharedRecords::stamps`].
    Stamps(Vec<Key>),
    /// [`SharedRecords::dump`].
    Dump(Option<DumpCursor>, Option<NonZeroU32>),
    /// A request to [`SharedRecords::rows`].
    #[doc(hidden)]
    Rows(RowRequest),
    /// [`SharedRecords::generations`].
    #[doc(hidden)]
    Generations,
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
    /// The response to `Get` or `Collect`: one record per key, in order.
    Got(Vec<Option<Record>>),
    /// The response to `Acquire`: one outcome per key, in order.
    Acquired(Vec<ClaimOutcome>),
    /// The request failed.
    Failed(MembershipError),
    /// The response to `Epoch`.
    Epoch(Option<TokenEpoch>),
    /// The response to `Stamps`: one stamp per key, in order.
    Stamps(Vec<Option<Stamp>>),
    /// The response to `Dump`.
    Dump(DumpPage),
    /// The response to `Rows`.
    #[doc(hidden)]
    Rows(RowResponse),
    /// The response to `Generations`.
    #[doc(hidden)]
    Generations(Vec<u64>),
}

impl Answer {
    /// Returns the result of a request for rows.
    #[doc(hidden)]
    pub fn into_rows(self) -> Result<RowResponse, MembershipError> {
        if let Self::Rows(response) = self { Ok(response) } else { Err(self.into_error()) }
    }

    /// Returns the error for a response that is not the expected variant.
    #[doc(hidden)]
    pub fn into_error(self) -> MembershipError {
        if let Self::Failed(error) = self { error } else { UNEXPECTED_RESPONSE }
    }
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
        let answer = self.answer(request).await;
        if let Answer::Done = answer { Ok(()) } else { Err(answer.into_error()) }
    }

    /// Implements [`SharedRecords::rows`].
    #[doc(hidden)]
    fn as_rows(&self) -> Option<&dyn Rows> {
        None
    }

    /// Implements [`SharedRecords::generations`].
    #[doc(hidden)]
    fn store_generations(&self) -> Vec<u64> {
        Vec::new()
    }
}

/// The error for a response variant that does not match its request.
const UNEXPECTED_RESPONSE: MembershipError =
    MembershipError::Unsupported { backend: "this backend", what: "this request" };

#[async_trait]
impl<T: Answers> SharedRecords for T {
    async fn put(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError> {
        let answer = self.answer(MembershipRequest::Put(batch)).await;
        if let Answer::Put(outcomes) = answer { Ok(outcomes) } else { Err(answer.into_error()) }
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError> {
        let answer = self.answer(MembershipRequest::Get(keys.to_vec())).await;
        if let Answer::Got(records) = answer { Ok(records) } else { Err(answer.into_error()) }
    }

    async fn put_to_quorum(
        &self,
        batch: Vec<Put>,
        size: NonZeroU32,
    ) -> Result<Vec<PutOutcome>, MembershipError> {
        let answer = self.answer(MembershipRequest::PutToQuorum(batch, size)).await;
        if let Answer::Put(outcomes) = answer { Ok(outcomes) } else { Err(answer.into_error()) }
    }

    async fn get_from_quorum(
        &self,
        keys: &[Key],
        size: NonZeroU32,
    ) -> Result<Vec<Option<Record>>, MembershipError> {
        let answer = self.answer(MembershipRequest::GetFromQuorum(keys.to_vec(), size)).await;
        if let Answer::Got(records) = answer { Ok(records) } else { Err(answer.into_error()) }
    }

    async fn collect(
        &self,
        batch: Vec<(Key, Stamp)>,
    ) -> Result<Vec<Option<Record>>, MembershipError> {
        let answer = self.answer(MembershipRequest::Collect(batch)).await;
        if let Answer::Got(records) = answer { Ok(records) } else { Err(answer.into_error()) }
    }

    async fn dump(
        &self,
        cursor: Option<DumpCursor>,
        quorum: Option<NonZeroU32>,
    ) -> Result<DumpPage, MembershipError> {
        let answer = self.answer(MembershipRequest::Dump(cursor, quorum)).await;
        if let Answer::Dump(page) = answer { Ok(page) } else { Err(answer.into_error()) }
    }

    fn rows(&self) -> Option<&dyn Rows> {
        self.as_rows()
    }

    fn generations(&self) -> Vec<u64> {
        self.store_generations()
    }
}

#[async_trait]
impl<T: Answers> Claims for T {
    async fn acquire(&self, keys: &[Key]) -> Result<Vec<ClaimOutcome>, MembershipError> {
        let answer = self.answer(MembershipRequest::Acquire(keys.to_vec())).await;
        if let Answer::Acquired(outcomes) = answer {
            Ok(outcomes)
        } else {
            Err(answer.into_error())
        }
    }

    async fn release(&self, keys: &[Key]) -> Result<(), MembershipError> {
        self.done(MembershipRequest::Release(keys.to_vec())).await
    }

    async fn epoch(&self, at_least: u64) -> Result<Option<TokenEpoch>, MembershipError> {
        let answer = self.answer(MembershipRequest::Epoch(at_least)).await;
        if let Answer::Epoch(epoch) = answer { Ok(epoch) } else { Err(answer.into_error()) }
    }
}
