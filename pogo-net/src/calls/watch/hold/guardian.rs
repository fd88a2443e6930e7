//! Answers the pings of other members, and expels a member whose hold has lapsed.

use std::{io, sync::Arc};

use futures_util::{StreamExt, stream::FuturesUnordered};
use pogo_backend::guardian::{Guardian, trusts_counters};
use pogo_core::{
    membership::{ExpelOutcome, Incoming, MembershipError, Stream},
    mutant::is_mutated,
};
use tokio::{sync::mpsc, time::timeout};

use super::{
    Context, Obstacle,
    wire::{self, Hello},
};
use crate::calls::{CONNECT_TIMEOUT, LOG};

/// Guards the member of each incoming stream.
pub(super) async fn guard_members(context: Arc<Context>, mut streams: mpsc::Receiver<Incoming>) {
    let mut guarded = FuturesUnordered::new();

    loop {
        tokio::select! {
            Some(incoming) = streams.recv() => guarded.push(guard(&context, incoming)),
            Some(()) = guarded.next() => {}
            else => return,
        }
    }
}

async fn guard(context: &Context, incoming: Incoming) {
    let Ok(mut stream) = incoming() else { return };
    let Ok(Ok(Some(hello))) = timeout(CONNECT_TIMEOUT, accept(context, &mut stream)).await else {
        return;
    };

    let mut guardian = Guardian::default();
    answer_pings(context, &hello, &mut guardian, stream).await;

    // A firewall may have closed the stream, so the member may still use its hold.
    while let Some(due) = guardian.due() {
        let now = if is_mutated("closed stream ends the wait") {
            due
        } else {
            context.sleep_until(due).await;
            context.now()
        };

        if let Some(counter) = guardian.expire(now) {
            expel(context, &hello, counter).await;
        }
    }
}

/// Answers the hello. Returns it if this session can guard the member.
async fn accept(context: &Context, stream: &mut Stream) -> io::Result<Option<Hello>> {
    let hello = wire::read_hello(stream).await?;

    // A member that names this session has read it from this server or a later one. Store errors of earlier sessions therefore
    // do not matter.
    if hello.guardian != context.me {
        return Ok(None);
    }

    let mut obstacle = find_obstacle(context, &hello);
    if obstacle.is_none() {
        // This changes nothing, but shows whether this session's connection has the counters.
        obstacle = match context.store.raise(0).await {
            Ok(()) => None,
            Err(MembershipError::Unsupported { .. }) => Some(Obstacle::NoCounters),
            Err(_) => Some(Obstacle::StoreError),
        };
    }

    wire::send_answer(stream, obstacle).await?;
    Ok(obstacle.is_none().then_some(hello))
}

/// Returns, and so closes the stream, when it has broken or the member is overdue.
async fn answer_pings(
    context: &Context,
    hello: &Hello,
    guardian: &mut Guardian,
    mut stream: Stream,
) {
    let time_left = |guardian: &Guardian| {
        guardian.due().map_or(CONNECT_TIMEOUT, |due| due.since(context.now()))
    };

    while let Ok(Ok(ping)) = timeout(time_left(guardian), wire::read_ping(&mut stream)).await
        && guardian.on_ping(context.now(), ping)
    {
        let obstacle = find_obstacle(context, hello);

        // After a failed answer, unread pings may still have a higher counter.
        if timeout(time_left(guardian), wire::send_answer(&mut stream, obstacle)).await.is_err() {
            return;
        }
    }
}

/// Returns the reason why this session must not expel the member now.
fn find_obstacle(context: &Context, hello: &Hello) -> Option<Obstacle> {
    // The view learns of a reconnection only after the events that precede it.
    if !trusts_counters(context.store.since_reconnect(), hello.ttl) {
        return Some(Obstacle::StoreError);
    }
    context.view.borrow().guardian_obstacle(&hello.member, hello.ttl)
}

async fn expel(context: &Context, hello: &Hello, counter: u64) {
    let member = &hello.member;
    if !context.view.borrow().lists(member) {
        return;
    }

    if let Some(obstacle) = find_obstacle(context, hello) {
        let reason = obstacle.describe();
        return tracing::info!(target: LOG, %member, reason, "a member's pings have ended, but it keeps its lease");
    }

    match context.store.expel(member, counter).await {
        Ok(ExpelOutcome::Expelled) => tracing::warn!(
            target: LOG, %member,
            "expelled a member: it has `failover`, and has renewed its hold neither with this guardian nor through the store"
        ),
        // The member has left, or has replaced its guardian.
        Ok(outcome) => {
            tracing::debug!(target: LOG, %member, ?outcome, "no longer guarding a member");
        }
        Err(error) => {
            tracing::info!(target: LOG, %member, %error, "cannot expel a member whose pings have ended");
        }
    }
}
