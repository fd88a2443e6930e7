//! The superseded methods of [`ChildContext`], which released programs still call.

use serde::{Serialize, de::DeserializeOwned};

use super::{
    context::{CheckpointError, ChildContext},
    definition::Callable,
    mailbox::reply::ReplyTo,
};
use crate::spec::AppStatusError;

impl<S> ChildContext<S> {
    /// Unlike `next_request`, this leaves the mailbox open after a stop request.
    #[doc(hidden)]
    #[deprecated(since = "0.5.0", note = "use `next_request`")]
    pub async fn called<C: Callable<State = S>>(&self) -> (C::Request, ReplyTo<C::Reply>) {
        self.count_as_callable::<C>();
        self.run.mailbox.next::<C>(&self.run).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.5.0", note = "use `set_status`")]
    pub fn tell(&self, status: &impl Serialize) -> Result<(), AppStatusError> {
        self.set_status(status)
    }
}

impl<S: Serialize + DeserializeOwned + 'static> ChildContext<S> {
    #[doc(hidden)]
    #[deprecated(since = "0.5.0", note = "use `checkpoint`")]
    pub async fn keep(&self, state: &S) -> Result<(), CheckpointError> {
        self.checkpoint(state).await
    }
}
