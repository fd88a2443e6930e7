//! Read-only supervisor methods: listing and waiting for children.
//!
//! The node is read on the driver thread, between inputs. Filtering and waiting happen in the
//! caller's task.

use std::{sync::Arc, time::Duration};

use pogo_core::{
    id::ChildId,
    node::{ChildInfo, Ending, FailedChild, Inspect, Listing, Status},
    shard,
    spec::ChildSpec,
};
use tokio::sync::oneshot;

use super::{
    absence,
    declared::DeclaredSet,
    events::ChildWatch,
    lookup::{lookup_child, why_not_in_view},
    supervisor::Supervisor,
};
use crate::{
    calls::directory::{Absence, UNCONFIRMED},
    error::{Stopped, WaitError},
    messages::command::Command,
};

/// How long [`why_not_in_view`] waits for the store, and then for the child's record.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// # List and await children
impl<B> Supervisor<B> {
    /// Lists this member's children or all children in the cluster, sorted by id.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    #[doc(alias = "list")]
    pub async fn which_children(&self, listing: Listing) -> Result<Vec<ChildInfo>, Stopped> {
        self.read(move |node| node.children(listing)).await
    }

    /// Returns the number of children in the cluster, as seen by this member.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn count_children(&self) -> Result<usize, Stopped> {
        self.read(|node| node.count()).await
    }

    /// Returns the first `limit` children whose ids begin with `prefix` and sort after `after`, sorted by id.
    ///
    /// Each call compares all ids on the driver thread, so a scan of many children should use large pages.
    ///
    /// Pass the last id of a page as `after` to get the next one, until a page has fewer than `limit` children.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn children_page(
        &self,
        prefix: &str,
        after: Option<&ChildId>,
        limit: usize,
    ) -> Result<Vec<ChildInfo>, Stopped> {
        let prefix = prefix.to_owned();
        let after = after.cloned();
        self.read(move |node| node.children_page(&prefix, after.as_ref(), limit)).await
    }

    /// Returns a child's spec, or `None` if the child is unknown, terminated or complete.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn spec(&self, id: &ChildId) -> Result<Option<Arc<ChildSpec>>, Stopped> {
        let id = id.clone();
        self.read(move |node| node.wanted(&id)).await
    }

    /// Returns the specs of all children in the cluster, sorted by id. Shards are omitted, because no list may contain them.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn specs(&self) -> Result<Vec<Arc<ChildSpec>>, Stopped> {
        let mut specs = self.read(|node| node.specs()).await?;
        specs.retain(|spec| !shard::is_shard(spec));
        Ok(specs)
    }

    /// Watches the status of a child. The child does not have to exist yet.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn watch(&self, id: &ChildId) -> Result<ChildWatch, Stopped> {
        let id = id.clone();
        self.inner.ask(|reply| Command::Watch(id, reply)).await.map(ChildWatch::new)
    }

    /// Waits until a child is running and returns its status. The timeout `within` is real time,
    /// even if tokio's clock is paused.
    ///
    /// # Errors
    /// Returns [`WaitError`] on timeout or if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn wait_running(
        &self,
        id: &ChildId,
        within: Duration,
    ) -> Result<ChildInfo, WaitError> {
        self.wait_until(id, within, |child| child.filter(|child| child.status == Status::Running))
            .await
    }

    /// Waits until a child no longer exists. The timeout works as in
    /// [`wait_running`](Self::wait_running).
    ///
    /// # Errors
    /// Returns [`WaitError`] on timeout or if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn wait_gone(&self, id: &ChildId, within: Duration) -> Result<(), WaitError> {
        self.wait_until(id, within, |child| child.is_none().then_some(())).await?;
        if self.ending(id).await?.is_none() {
            self.confirm_absence(id).await?;
        }
        Ok(())
    }

    /// Returns the final outcome of a child that has ended. Returns `None` if the child still
    /// exists or the cluster has no record of it.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    #[doc(alias("outcome", "exit_status"))]
    pub async fn ending(&self, id: &ChildId) -> Result<Option<Ending>, Stopped> {
        let id = id.clone();
        self.read(move |node| node.ending(&id)).await
    }

    /// Lists the children that have ended with a failure, such as temporary jobs, sorted by id.
    ///
    /// A child stays on this list until it is started again or [terminated](Self::terminate_child), or
    /// until its record expires after the [retention period](crate::Builder::retention).
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn failed_children(&self) -> Result<Vec<FailedChild>, Stopped> {
        self.read(|node| node.failed_children()).await
    }

    /// Returns why a child that the node does not have may exist nevertheless, or waits for one of the lists in
    /// `declared`. The node never has a sharded entity.
    pub(super) async fn doubt_absence(
        &self,
        id: &ChildId,
        declared: &[Arc<DeclaredSet>],
    ) -> Result<Option<String>, Stopped> {
        let sleep = |time| self.inner.ask(move |reply| Command::Sleep(time, reply));
        let confirm = async {
            while lookup_child(self, id).await?.is_none() {
                let commands = self.inner.commands.clone();
                match absence::check(commands, declared.to_vec(), id.clone(), None).await? {
                    Absence::Confirmed | Absence::Presumed => {
                        return Ok(self.why_a_row_is_unlisted(id));
                    }
                    Absence::Arriving => sleep(CONFIRMATION_TIMEOUT / 100).await?,
                    Absence::Unknown(reason) => return Ok(Some(reason)),
                }
            }
            Ok(None)
        };

        tokio::select! {
            biased;
            reason = confirm => reason,
            slept = sleep(CONFIRMATION_TIMEOUT) => slept.map(|()| Some(UNCONFIRMED.to_owned())),
        }
    }

    fn why_a_row_is_unlisted(&self, id: &ChildId) -> Option<String> {
        let shard = self.homes().shard_of(id)?;
        Some(format!("its kind is sharded, so only its shard {:?} is a child", shard.id))
    }

    async fn confirm_absence(&self, id: &ChildId) -> Result<(), WaitError> {
        let reason = why_not_in_view(self, id).await?;
        reason.map_or(Ok(()), |reason| Err(WaitError::Unlisted { id: id.clone(), reason }))
    }

    async fn wait_until<T>(
        &self,
        id: &ChildId,
        within: Duration,
        found: impl Fn(Option<ChildInfo>) -> Option<T>,
    ) -> Result<T, WaitError> {
        let mut child = self.watch(id).await?;
        let seen = async {
            while child.changed().await {
                if let Some(found) = found(child.latest()) {
                    return Some(found);
                }
            }
            None
        };

        let over = self.inner.ask(|reply| Command::Sleep(within, reply));
        tokio::select! {
            biased;
            seen = seen => seen.ok_or_else(|| Stopped.into()),
            over = over => {
                over?;
                let last = child.latest().map(Box::new);
                if last.is_none() {
                    self.confirm_absence(id).await?;
                }
                Err(WaitError::Timeout { id: id.clone(), within, last })
            }
        }
    }

    pub(crate) async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(Inspect<'_>) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let command = |reply: oneshot::Sender<T>| {
            Command::Read(Box::new(move |node| drop(reply.send(look(node)))))
        };
        self.inner.ask(command).await
    }
}
