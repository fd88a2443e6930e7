//! The superseded methods of [`Supervisor`], which released programs still call.

use std::time::Duration;

use super::{
    calls::Calling,
    supervisor::{Batch, Supervisor},
};
use crate::{
    id::{ChildId, MemberName},
    node::{DrainReport, RequestError, StartChildError, StartMode, Started},
    runtime::{calls::error::CallError, child::definition::Callable},
    spec::ChildSpec,
};

impl<B> Supervisor<B> {
    #[doc(hidden)]
    #[deprecated(
        since = "0.5.0",
        note = "use `apply` with the default options, or `start_or_replace` to run a finished job again"
    )]
    pub async fn start_or_replace_children(
        &self,
        specs: impl IntoIterator<Item = ChildSpec>,
    ) -> Vec<Result<Started, StartChildError>> {
        let specs = specs.into_iter().collect();
        self.start_batch(specs, StartMode::StartOrReplace, Batch::EachAlone).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.5.0", note = "use `child_ref::<C>(id).call(request)`")]
    pub fn call<'a, C: Callable>(
        &'a self,
        id: &'a ChildId,
        request: &'a C::Request,
    ) -> Calling<'a, C> {
        Calling::new(&self.inner.router, id.into(), C::KIND, request)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.5.0", note = "use `child_ref::<C>(id).cast(request)`")]
    pub async fn cast<C: Callable>(
        &self,
        id: &ChildId,
        request: &C::Request,
    ) -> Result<(), CallError> {
        self.child_ref::<C>(id.clone()).cast(request).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.5.0", note = "use `leave()`, or `leave().within(timeout)`")]
    pub async fn drain_and_shutdown(&self, within: Duration) -> Option<DrainReport> {
        self.leave().within(within).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.5.0", note = "use `leave` for this member, and `drain` for another")]
    pub async fn drain_with_report(
        &self,
        member: &MemberName,
        within: Duration,
    ) -> Result<Option<DrainReport>, RequestError> {
        self.request_drain(member, within).await
    }
}
