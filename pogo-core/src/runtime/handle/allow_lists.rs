//! Publishes allow-lists that have changed since the member joined (R28).

use super::supervisor::Supervisor;
use crate::{node::AllowListError, runtime::messages::command::Command};

impl<B> Supervisor<B> {
    /// Calls [`Child::allow_list`](crate::runtime::Child::allow_list) again for every kind, and publishes the lists. A
    /// kind that returns `None` keeps its previous list. Children that this member has rejected
    /// through [`Child::accepts`](crate::runtime::Child::accepts) are checked again.
    ///
    /// A running child that is no longer allowed moves to a member that allows it. If there is
    /// none, the child keeps running here.
    ///
    /// # Errors
    /// Returns [`AllowListError`] if the lists cannot be published. Nothing was changed.
    ///
    /// # Cancel safety
    /// The lists may be published even if the future is dropped.
    pub async fn refresh_allow_lists(&self) -> Result<(), AllowListError> {
        let lists = self.inner.kinds.allow_lists();
        let result = self.inner.ask(|reply| Command::AllowLists(lists, reply)).await;
        result.unwrap_or(Err(AllowListError::Stopped))
    }
}
