//! Answers the router's questions with commands to the driver.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use pogo_core::{
    id::{ChildId, MemberName},
    node::{ChildInfo, Inspect, Reply, Request},
    shard::shard_kind,
};
use tokio::sync::{mpsc, oneshot};

use super::{absence, declared::DeclaredSet};
use crate::{
    calls::directory::{Absence, Directory, Target},
    error::Stopped,
    messages::command::{Command, PendingStream, ask},
    primitives::fifo_watch,
};

/// A [`Directory`] that queries the supervisor's driver. It does not keep the supervisor alive.
#[derive(Debug)]
pub(crate) struct DriverDirectory(
    pub(crate) mpsc::WeakUnboundedSender<Command>,
    pub(crate) Vec<Arc<DeclaredSet>>,
);

impl Directory for DriverDirectory {
    fn watch(
        &self,
        child: &ChildId,
    ) -> BoxFuture<'static, Result<fifo_watch::Receiver<Option<ChildInfo>>, Stopped>> {
        let child = child.clone();
        let command = |reply| Command::Watch(child, reply);
        let response = self.0.upgrade().map(|commands| ask(&commands, command));
        Box::pin(async { response.ok_or(Stopped)?.await })
    }

    fn wake(&self, target: Target<'_>) -> BoxFuture<'static, Result<Reply, Stopped>> {
        let spec = target.spec.cloned();
        let id = target.id.clone();
        let entity = target.entity;
        let command = move |reply| match (spec, entity) {
            (Some(spec), Some(entity)) => Command::WakeEntity(spec, entity, reply),
            (spec, _) => Command::Client(Request::Wake { id, spec }, reply),
        };
        let response = self.0.upgrade().map(|commands| ask(&commands, command));
        Box::pin(async { response.ok_or(Stopped)?.await })
    }

    fn absence(&self, target: Target<'_>) -> BoxFuture<'static, Result<Absence, Stopped>> {
        let check =
            |commands| absence::check(commands, self.1.clone(), target.id.clone(), target.entity);
        let check = self.0.upgrade().map(check);
        Box::pin(async { check.ok_or(Stopped)?.await })
    }

    fn has_owner(&self, child: &ChildId) -> BoxFuture<'static, Result<bool, Stopped>> {
        let child = child.clone();
        self.check(move |node| node.owner(&child).is_some())
    }

    fn is_unsharded(&self, kind: &str) -> BoxFuture<'static, Result<bool, Stopped>> {
        let kind = kind.to_owned();
        self.check(move |node| unsharded_member(node, &kind).is_some())
    }

    fn connect(
        &self,
        member: &MemberName,
    ) -> BoxFuture<'static, Result<Option<PendingStream>, Stopped>> {
        let member = member.clone();
        let command = |reply| Command::Connect(member, reply);
        let response = self.0.upgrade().map(|commands| ask(&commands, command));
        Box::pin(async { response.ok_or(Stopped)?.await })
    }
}

impl DriverDirectory {
    fn check(
        &self,
        condition: impl FnOnce(Inspect<'_>) -> bool + Send + 'static,
    ) -> BoxFuture<'static, Result<bool, Stopped>> {
        let read = |reply: oneshot::Sender<bool>| {
            // The caller may have stopped waiting.
            Command::Read(Box::new(move |node| {
                let _sent = reply.send(condition(node));
            }))
        };
        let response = self.0.upgrade().map(|commands| ask(&commands, read));
        Box::pin(async { response.ok_or(Stopped)?.await })
    }
}

/// Returns a member that offers `kind`, but not its shards.
pub(crate) fn unsharded_member(node: Inspect<'_>, kind: &str) -> Option<MemberName> {
    let shards = shard_kind(kind).ok()?;
    let mut members = node.members().into_iter();
    members
        .find(|member| member.kinds.contains(kind) && !member.kinds.contains(&shards))
        .map(|member| member.id.name)
}
