//! The commands that supervisor handles send to the driver.

use std::{collections::BTreeMap, future::Future, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::{ChildId, Kind, MemberName},
    membership::{Answer, MembershipError, Stream, rows::RowRequest},
    node::{
        AllowList, AllowListError, ChildInfo, EntityMode, Inspect, MemberView, MembershipRequest,
        Reply, Request, Signal,
    },
    spec::ChildSpec,
};
use tokio::sync::{mpsc, oneshot, watch};

use super::{
    events::{Subscription, filter::SharedFilter},
    notice::Notice,
    stop_deadline::StopDeadline,
};
use crate::{error::Stopped, host::Lane, metrics::Metrics, primitives::fifo_watch};

/// A message from a supervisor handle to the driver.
pub(crate) enum Command {
    /// Passes a client request to the node.
    Client(Request, oneshot::Sender<Reply>),
    /// Wakes an entity, or creates it in the mode that the cluster's settings give it.
    WakeEntity(Arc<ChildSpec>, EntityMode, oneshot::Sender<Reply>),
    /// Passes a request to the backend session, to save or restore a snapshot.
    Backend(MembershipRequest, oneshot::Sender<Answer>),
    /// Passes a request of the host to the backend session. The response becomes a notice.
    Rows(Lane, RowRequest, mpsc::UnboundedSender<Notice>),
    /// Runs a closure with read-only access to the node.
    Read(Box<dyn FnOnce(Inspect<'_>) + Send>),
    /// Returns whether the store has reported that it has no space.
    IsStoreFull(oneshot::Sender<bool>),
    /// Lists the members with their addresses.
    Members(oneshot::Sender<Vec<MemberView>>),
    /// Publishes new allow-lists.
    AllowLists(BTreeMap<Kind, AllowList>, oneshot::Sender<Result<(), AllowListError>>),
    /// Reads the metrics.
    Metrics(oneshot::Sender<Metrics>),
    /// Returns the current lease or quorum deadline for a run of this spec.
    StopDeadline(Arc<ChildSpec>, oneshot::Sender<Option<StopDeadline>>),
    /// Replies after the given delay. Handles use this for timeouts because a test may have paused
    /// their own runtime's clock, which then skips ahead.
    Sleep(Duration, oneshot::Sender<()>),
    /// Subscribes to events, starting with a snapshot.
    Subscribe(Option<SharedFilter>, oneshot::Sender<Subscription>),
    /// Watches the status of one child.
    Watch(ChildId, oneshot::Sender<fifo_watch::Receiver<Option<ChildInfo>>>),
    /// Raises (`true`) or lowers a signal.
    Signal(Signal, bool),
    /// Watches the signals of all members.
    WatchSignals(oneshot::Sender<watch::Receiver<Vec<Signal>>>),
    /// Opens a stream to the named member, if it exists.
    Connect(MemberName, oneshot::Sender<Option<PendingStream>>),
    /// Lets the member take children, because `Builder::start` will succeed.
    ChecksPassed,
    /// Shuts the supervisor down.
    Shutdown,
}

/// A future that resolves to a new stream to another member.
pub type PendingStream = BoxFuture<'static, Result<Stream, MembershipError>>;

/// Sends a command immediately, and returns a future of its response.
pub(crate) fn ask<T, C: FnOnce(oneshot::Sender<T>) -> Command>(
    commands: &mpsc::UnboundedSender<Command>,
    command: C,
) -> impl Future<Output = Result<T, Stopped>> + use<T, C> {
    let (reply, answer) = oneshot::channel();
    let sent = commands.send(command(reply));
    async move {
        sent.map_err(|_closed| Stopped)?;
        answer.await.map_err(|_closed| Stopped)
    }
}
