//! Passes requests for rows to a store that has them. They bypass the log.

use async_trait::async_trait;

use super::{SessionRequests, session::Handle};
use crate::membership::{
    MembershipError,
    rows::{RowRequest, RowResponse, Rows},
};

#[async_trait]
impl<S: SessionRequests> Rows for Handle<S> {
    async fn execute(&self, request: RowRequest) -> Result<RowResponse, MembershipError> {
        S::rows(&self.shared, request).await
    }
}
