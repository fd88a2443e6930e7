//! Offers this process's lifelines to the other voters, and watches theirs (R53).
//!
//! A lifeline begins as a stream for calls. Its request has a type of its own, and the id of the peer that offers it.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use pogo_backend::store::lock;
use pogo_net::{
    proof::{
        Obstacle,
        lifeline::{self, Watcher},
        process_obstacle,
    },
    stream::SecureStream,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::watch,
    task::{AbortHandle, JoinSet},
    time::timeout,
};

use super::{call_streams::CallTransport, connections::dial_peer};
use crate::{LOG, peer::PeerId};

/// The type of the request. 0.8.0 answers it like one for an unknown member.
const REQUEST: u8 = 2;
const ACCEPTED: u8 = 0;

/// A peer at one address.
type Target = (PeerId, SocketAddr);

/// This process's lifelines. Dropping them proves nothing.
#[derive(Debug)]
pub(super) struct Lifelines {
    me: PeerId,
    transport: Arc<CallTransport>,
    targets: BTreeMap<Target, AbortHandle>,
    tasks: JoinSet<()>,
    status: Arc<Status>,
}

/// The watchers that cannot get a lifeline, and the reason that the status shows.
#[derive(Debug)]
struct Status {
    obstacles: Mutex<BTreeMap<Target, Obstacle>>,
    reason: watch::Sender<Option<&'static str>>,
}

impl Lifelines {
    pub(super) fn new(
        me: PeerId,
        transport: Arc<CallTransport>,
        reason: watch::Sender<Option<&'static str>>,
    ) -> Self {
        let status = Arc::new(Status { obstacles: Mutex::default(), reason });
        Self { me, transport, targets: BTreeMap::new(), tasks: JoinSet::new(), status }
    }

    /// Keeps a lifeline to each of `watchers`, and gives up all others.
    pub(super) fn keep(&mut self, watchers: BTreeMap<PeerId, SocketAddr>) {
        let is_former = |(peer, address): &Target, _: &mut _| watchers.get(peer) != Some(address);
        for (target, task) in self.targets.extract_if(.., is_former) {
            task.abort();
            self.status.record(target, None);
        }
        while self.tasks.try_join_next().is_some() {}

        for target in watchers {
            self.targets.entry(target).or_insert_with(|| {
                let transport = Arc::clone(&self.transport);
                self.tasks.spawn(offer(self.me, target, transport, Arc::clone(&self.status)))
            });
        }
    }
}

impl Status {
    fn record(&self, target: Target, obstacle: Option<Obstacle>) {
        let mut obstacles = lock(&self.obstacles);

        // The failure detector reports a peer that cannot be reached.
        match obstacle.filter(|obstacle| *obstacle != Obstacle::Unreachable) {
            Some(obstacle) => _ = obstacles.insert(target, obstacle),
            None => _ = obstacles.remove(&target),
        }

        let reason = obstacles.values().next().map(|obstacle| obstacle.describe());
        self.reason.send_if_modified(|current| std::mem::replace(current, reason) != reason);
    }
}

async fn offer(me: PeerId, target: Target, transport: Arc<CallTransport>, status: Arc<Status>) {
    if let Some(obstacle) = process_obstacle() {
        return status.record(target, Some(obstacle));
    }

    let (_, address) = target;
    let record = |outcome: Option<Result<(), Obstacle>>| {
        if outcome == Some(Ok(())) {
            tracing::debug!(target: LOG, watcher = %address, "a lifeline is confirmed");
        }
        status.record(target, outcome.and_then(Result::err));
    };
    lifeline::keep(|| dial(me, address, &transport), record).await;
}

async fn dial(
    me: PeerId,
    address: SocketAddr,
    transport: &CallTransport,
) -> Result<SecureStream, Obstacle> {
    let CallTransport { security, time_limit, .. } = transport;
    let dialled = dial_peer(address, security, *time_limit, false).await;
    let mut stream = SecureStream::new(dialled.or(Err(Obstacle::Unreachable))?);

    match timeout(time_limit.handshake, request(me, &mut stream)).await {
        Ok(Ok(ACCEPTED)) => Ok(stream),
        Ok(Ok(_)) => Err(Obstacle::OutdatedPeer),
        Ok(Err(_)) | Err(_) => Err(Obstacle::Unreachable),
    }
}

async fn request(me: PeerId, stream: &mut SecureStream) -> io::Result<u8> {
    stream.write_all(&[&[REQUEST], me.bits().to_le_bytes().as_slice()].concat()).await?;
    stream.flush().await?;
    stream.read_u8().await
}

/// Returns the peer that offers a lifeline, if that is the purpose of `request`.
pub(super) fn offering_peer([request_type, peer @ ..]: [u8; 17]) -> Option<PeerId> {
    (request_type == REQUEST).then(|| PeerId::from_random(u128::from_le_bytes(peer)))
}

/// Watches an offered lifeline until it ends. Returns whether that proves the death of the peer.
pub(super) async fn watch(mut stream: SecureStream) -> bool {
    if stream.write_u8(ACCEPTED).await.is_err() || stream.flush().await.is_err() {
        return false;
    }

    let Ok(watcher) = Watcher::accept(stream, true).await else { return false };
    watcher.proves_death().await
}
