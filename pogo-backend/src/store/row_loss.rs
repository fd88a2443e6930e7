//! Keeps a process from using rows until it has recorded the loss of data that it has detected (R51).

use pogo_core::membership::{
    MembershipError,
    rows::{Loss, RowRequest, RowResponse},
};

/// The loss that a process has detected and not recorded yet. It outlasts sessions.
#[derive(Debug, Clone, Copy, Default)]
pub struct UnrecordedLoss(Option<Loss>);

impl UnrecordedLoss {
    /// Notes a loss, before the process begins its next session.
    pub const fn detect(&mut self, loss: Loss) {
        self.0 = Some(loss);
    }

    /// Returns the response to `request`, unless the store must execute it.
    pub fn intercept(
        &mut self,
        backend: &'static str,
        request: &RowRequest,
    ) -> Option<Result<RowResponse, MembershipError>> {
        if let RowRequest::Loss { recorded } = request {
            self.0.take_if(|loss| Some(*loss) == *recorded);
            return Some(Ok(RowResponse::Loss(self.0)));
        }

        // The process needs the first three to record the loss. Due rows are only a hint, and the last request uses no rows.
        let is_allowed = matches!(
            request,
            RowRequest::Homes(_)
                | RowRequest::Census(_)
                | RowRequest::Close(_)
                | RowRequest::Due(_)
                | RowRequest::Failover { .. }
        );
        self.0.filter(|_| !is_allowed).map(|_| {
            let reason = "the store has lost data, and this member has not recorded that yet";
            Err(MembershipError::Unavailable { backend, reason: reason.to_owned() })
        })
    }
}
