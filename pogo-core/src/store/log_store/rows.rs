//! Passes requests for rows to a store that has them. They bypass the log.

use async_trait::async_trait;

use super::{SessionRequests, session::Handle};
use crate::{
    membership::{
        MembershipError,
        rows::{RowRequest, RowResponse, Rows},
    },
    store::lock,
};

#[async_trait]
impl<S: SessionRequests> Rows for Handle<S> {
    async fn execute(&self, request: RowRequest) -> Result<RowResponse, MembershipError> {
        let intercepted = lock(&self.shared.memory).loss.intercept(S::NAME, &request);
        match intercepted {
            Some(response) => response,
            None => S::rows(&self.shared, request).await,
        }
    }
}
