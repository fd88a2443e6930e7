//! Passes requests for rows to a store that has them. They bypass the log.

use async_trait::async_trait;
use pogo_core::membership::{
    MembershipError,
    rows::{RowRequest, RowResponse, Rows},
};

use super::{SessionRequests, session::Handle};
use crate::store::lock;

#[async_trait]
impl<S: SessionRequests> Rows for Handle<S> {
    async fn execute(&self, request: RowRequest) -> Result<RowResponse, MembershipError> {
        let intercepted = lock(&self.shared.memory).loss.intercept(S::NAME, &request);
        if let Some(response) = intercepted {
            return response;
        }

        if serves_entities(&request) {
            S::check_failover(&self.shared)?;
        }
        S::rows(&self.shared, request).await
    }
}

/// The status and the record of a loss need only the other requests.
const fn serves_entities(request: &RowRequest) -> bool {
    matches!(
        request,
        RowRequest::Load { .. }
            | RowRequest::Seize(..)
            | RowRequest::Commit(_)
            | RowRequest::TryCommit { .. }
            | RowRequest::Import(_)
    )
}
