//! What the router needs to know about the cluster, and the trait through which it asks.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::{BootId, ChildId, MemberName},
    node::{ChildInfo, EntityMode, Reply},
    spec::ChildSpec,
};

use crate::{error::Stopped, messages::command::PendingStream, primitives::fifo_watch};

/// A subscription to a child's status as this member sees it.
pub(crate) type ChildStatus = fifo_watch::Receiver<Option<ChildInfo>>;

/// The router's source of child locations and connections.
pub(crate) trait Directory: fmt::Debug + Send + Sync {
    fn watch(&self, child: &ChildId) -> BoxFuture<'static, Result<ChildStatus, Stopped>>;

    /// Asks the node to wake or create a child. A `ClusterView` cannot do that.
    fn wake(&self, _target: Target<'_>) -> BoxFuture<'static, Result<Reply, Stopped>> {
        Box::pin(async { Err(Stopped) })
    }

    /// Checks whether a child that this member does not list really does not exist.
    fn absence(&self, _target: Target<'_>) -> BoxFuture<'static, Result<Absence, Stopped>> {
        Box::pin(async { Ok(Absence::Presumed) })
    }

    /// Returns whether some member is eligible to run the child.
    fn has_owner(&self, _child: &ChildId) -> BoxFuture<'static, Result<bool, Stopped>> {
        Box::pin(async { Ok(true) })
    }

    /// Returns whether a member runs the entities of `kind` as children.
    fn is_unsharded(&self, _kind: &str) -> BoxFuture<'static, Result<bool, Stopped>> {
        Box::pin(async { Ok(true) })
    }

    /// Starts connecting to another member. Returns `None` if no other member has that name.
    fn connect(
        &self,
        member: &MemberName,
    ) -> BoxFuture<'static, Result<Option<PendingStream>, Stopped>>;
}

/// The child that a call is addressed to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) id: &'a ChildId,
    /// The spec with which the call creates the child if it does not exist.
    pub(crate) spec: Option<&'a Arc<ChildSpec>>,
    /// The mode of the child, if it is an entity (R38).
    pub(crate) entity: Option<EntityMode>,
    /// Whether the caller knows the entity as sharded, so that the call waits for the shards.
    pub(crate) is_sharded: bool,
    /// Receives the process that has failed or become unreachable while it had the request, if that is known.
    pub(crate) lost_on: Option<&'a OnceLock<Option<BootId>>>,
}

impl<'a> From<&'a ChildId> for Target<'a> {
    fn from(id: &'a ChildId) -> Self {
        Self { id, spec: None, entity: None, is_sharded: false, lost_on: None }
    }
}

/// What a member can say about a child that it does not list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Absence {
    /// The store or a quorum has no newer record than this member.
    Confirmed,
    /// There is no store or quorum to ask. A start through another member arrives within milliseconds.
    Presumed,
    /// The child exists, and its record is on the way to this member.
    Arriving,
    /// The child may exist, or is about to.
    Unknown(String),
}

pub(crate) const UNCONFIRMED: &str = "the store has not confirmed that it does not exist";
