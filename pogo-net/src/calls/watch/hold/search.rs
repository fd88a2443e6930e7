//! Finds a guardian. A member tries its successors on the ring in turn, and then keeps its guardian for as long as it works.

use std::{collections::BTreeSet, io, time::Duration};

use pogo_core::{id::MemberId, membership::Stream};
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    Context, Obstacle,
    wire::{self, Hello},
};
use crate::calls::{LOG, watch::view::Target};

/// After this many failed dials, a member dials only once per `failover`. Until then it dials this many times as often.
const QUICK_DIALS: u32 = 8;

pub(super) struct Search<D> {
    dial: D,
    failover: Duration,
    /// The peers of this round, including the latest guardian.
    tried: BTreeSet<MemberId>,
    next_dial: Instant,
}

impl<D: Fn(Target) -> F, F: Future<Output = io::Result<Stream>>> Search<D> {
    pub(super) fn new(failover: Duration, dial: D) -> Self {
        Self { dial, failover, tried: BTreeSet::new(), next_dial: Instant::now() }
    }

    /// Returns a stream to a peer that has agreed to be the guardian. Reports each obstacle meanwhile.
    pub(super) async fn find(&mut self, context: &Context) -> Stream {
        let mut changes = context.view.subscribe();
        let mut failures = 0_u32;

        loop {
            sleep_until(self.next_dial).await;
            let peers = changes.borrow_and_update().guardians(context.me.boot);

            let Some(target) = self.next_target(peers) else {
                context.report(Some(Obstacle::NoPeer));
                // The context has a sender, so this cannot fail.
                _ = changes.changed().await;
                continue;
            };

            let pause = self.failover / if failures < QUICK_DIALS { QUICK_DIALS } else { 1 };
            self.next_dial = Instant::now() + pause;

            match self.ask(context, &target).await {
                Ok(stream) => {
                    tracing::debug!(target: LOG, guardian = %target.id, "found a guardian");
                    self.tried = BTreeSet::from([target.id]);
                    return stream;
                }
                Err(obstacle) => context.report(Some(obstacle)),
            }
            failures = failures.saturating_add(1);
        }
    }

    fn next_target(&mut self, peers: Vec<Target>) -> Option<Target> {
        if peers.iter().all(|peer| self.tried.contains(&peer.id)) {
            self.tried.clear();
        }
        peers.into_iter().find(|peer| self.tried.insert(peer.id.clone()))
    }

    async fn ask(&mut self, context: &Context, target: &Target) -> Result<Stream, Obstacle> {
        let ttl = context.view.borrow().ttl;
        let hello = Hello { member: context.me.clone(), guardian: target.id.clone(), ttl };
        let dialling = (self.dial)(target.clone());
        let opening = async {
            let mut stream = dialling.await?;
            wire::send_hello(&mut stream, &hello).await?;
            io::Result::Ok((wire::read_answer(&mut stream).await?, stream))
        };

        let opened = timeout(self.failover / 2, opening).await;
        match opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok((None, stream)) => Ok(stream),
            Ok((Some(obstacle), _)) => Err(obstacle),
            Err(error) => {
                tracing::debug!(target: LOG, member = %target.id, %error, "cannot reach a possible guardian");
                Err(Obstacle::Unreachable)
            }
        }
    }
}
