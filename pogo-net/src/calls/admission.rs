//! The request for a member, which follows the handshake of a call connection.
//!
//! ```text
//! call request       2   callee's boot id   caller's boot id
//! watch request      3   callee's boot id   caller's boot id
//! hold request       4   callee's boot id   caller's boot id
//! lifeline request   5   callee's boot id   caller's boot id
//! response               one byte
//! ```
//!
//! A key does not show that two processes use the same store, because a copy of a database lists
//! the members of the original. The caller therefore names itself, and the callee looks it up in
//! its own [`Roster`].

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex},
};

use pogo_backend::store::lock;
use pogo_core::{
    id::BootId,
    membership::{Incoming, Stream},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{LOG, credentials::Credentials, revocable::Grant, roster::Roster, watch};
use crate::{
    stream::{Detached, SecureStream},
    throttle::Throttle,
    wire::noise::key_pair::PublicKey,
};

/// A request that does not name its caller, and is therefore refused.
const ANONYMOUS: u8 = 1;
pub(super) const CALL: u8 = 2;
const WATCH: u8 = 3;
const HOLD: u8 = 4;
const LIFELINE: u8 = 5;

const ACCEPTED: u8 = 0;
/// The response to an unknown type of request.
const UNKNOWN: u8 = 1;
/// The callee does not run in this process, or cannot accept a stream now.
const NOT_HERE: u8 = 2;
/// The callee's store does not list the caller.
const UNLISTED: u8 = 3;

const OUTDATED: &str = "the member runs a release before 0.8.0: upgrade it to 0.8.0 first";

/// Maximum number of streams that wait to be accepted by one member.
const BACKLOG: usize = 64;

/// A member that opens streams.
#[derive(Debug, Clone)]
pub(super) struct Caller {
    pub(super) boot: BootId,
    pub(super) credentials: Arc<Credentials>,
    pub(super) roster: Arc<Roster>,
}

impl Caller {
    /// Opens a stream to `callee`, which listens on `address`.
    pub(super) async fn open(&self, address: &str, callee: BootId) -> io::Result<Stream> {
        let (key, grant) = self.roster.key_of(callee).unzip();
        let uses_key_pair = key.is_some() && self.credentials.public_key().is_some();
        let grant = grant.filter(|_| uses_key_pair).unwrap_or(Grant::Permanent);

        Ok(grant.apply(Box::new(self.request(CALL, address, callee, key).await?)))
    }

    /// Opens a stream that carries no calls, and closes with the session of `callee`.
    pub(super) async fn watch(&self, address: &str, callee: BootId) -> io::Result<SecureStream> {
        let key = self.roster.key_of(callee).map(|(key, _)| key);
        self.request(WATCH, address, callee, key).await
    }

    /// Opens a stream to a guardian.
    pub(super) async fn hold(&self, address: &str, callee: BootId) -> io::Result<Stream> {
        let key = self.roster.key_of(callee).map(|(key, _)| key);
        Ok(Box::new(self.request(HOLD, address, callee, key).await?))
    }

    /// Opens a stream on which this member can offer a lifeline.
    pub(super) async fn lifeline(&self, address: &str, callee: BootId) -> io::Result<SecureStream> {
        let key = self.roster.key_of(callee).map(|(key, _)| key);
        self.request(LIFELINE, address, callee, key).await
    }

    async fn request(
        &self,
        request_type: u8,
        address: &str,
        callee: BootId,
        key: Option<PublicKey>,
    ) -> io::Result<SecureStream> {
        let mut request = vec![request_type];
        request.extend(callee.bits().to_le_bytes());
        request.extend(self.boot.bits().to_le_bytes());

        let mut stream = self.credentials.dial(address, key).await?;
        send(&mut stream, &request).await?;
        match stream.read_u8().await? {
            ACCEPTED => Ok(stream),
            response => Err(describe_refusal(response)),
        }
    }
}

fn describe_refusal(response: u8) -> io::Error {
    match response {
        UNKNOWN => io::Error::new(io::ErrorKind::Unsupported, OUTDATED),
        UNLISTED => io::Error::new(
            io::ErrorKind::PermissionDenied,
            "the member's store does not list the caller: if this persists, check that both \
             use the same store, and not a copy",
        ),
        _ => io::Error::new(io::ErrorKind::NotFound, "the member is no longer at this address"),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    Calls,
    Watch,
    Hold,
    Lifeline,
}

/// An authenticated connection whose request has been read.
pub(super) struct Request {
    stream: SecureStream,
    to: BootId,
    purpose: Purpose,
    caller: BootId,
    /// The key that the caller has proved, if it has used a key pair.
    key: Option<PublicKey>,
}

impl Request {
    pub(super) async fn read(mut stream: SecureStream, key: Option<PublicKey>) -> io::Result<Self> {
        static WARNINGS: Throttle = Throttle::new();

        let request_type = stream.read_u8().await?;
        let to = BootId::from_random(stream.read_u128_le().await?);

        let purpose = match request_type {
            CALL => Purpose::Calls,
            WATCH => Purpose::Watch,
            HOLD => Purpose::Hold,
            LIFELINE => Purpose::Lifeline,
            _ => {
                if request_type == ANONYMOUS && WARNINGS.allows() {
                    tracing::warn!(target: LOG, "refused a caller that does not name itself: {OUTDATED}");
                }
                return Err(refuse(stream, UNKNOWN, "the request is invalid").await);
            }
        };

        let caller = BootId::from_random(stream.read_u128_le().await?);
        Ok(Self { stream, to, purpose, caller, key })
    }
}

/// An admitted stream on which `caller` offers a lifeline.
pub(super) struct LifelineRequest {
    pub(super) caller: BootId,
    pub(super) stream: Detached,
}

/// The members that accept streams from one listener.
#[derive(Debug, Default)]
pub(super) struct Callees(Mutex<BTreeMap<(BootId, Purpose), Callee>>);

#[derive(Debug, Clone)]
struct Callee {
    roster: Arc<Roster>,
    destination: Destination,
}

#[derive(Debug, Clone)]
enum Destination {
    Member(mpsc::Sender<Incoming>),
    Lifelines(mpsc::Sender<LifelineRequest>),
    /// The listener keeps the stream open until the token is cancelled, however busy the member is.
    Listener(CancellationToken),
}

impl Callee {
    fn is_open(&self) -> bool {
        match &self.destination {
            Destination::Member(streams) => !streams.is_closed(),
            Destination::Lifelines(requests) => !requests.is_closed(),
            Destination::Listener(closing) => !closing.is_cancelled(),
        }
    }
}

impl Callees {
    /// Returns the incoming streams of `member`. Replaces its earlier registration.
    pub(super) fn register(&self, member: BootId, roster: Arc<Roster>) -> mpsc::Receiver<Incoming> {
        self.accept(member, Purpose::Calls, roster)
    }

    /// Returns the streams of the members that want `member` as their guardian.
    pub(super) fn accept_holders(
        &self,
        member: BootId,
        roster: Arc<Roster>,
    ) -> mpsc::Receiver<Incoming> {
        self.accept(member, Purpose::Hold, roster)
    }

    fn accept(
        &self,
        member: BootId,
        purpose: Purpose,
        roster: Arc<Roster>,
    ) -> mpsc::Receiver<Incoming> {
        let (streams, receiver) = mpsc::channel(BACKLOG);
        let destination = Destination::Member(streams);

        self.insert(member, purpose, Callee { roster, destination });
        receiver
    }

    /// Returns the requests of the members that want `member` to watch their lifelines.
    pub(super) fn accept_lifelines(
        &self,
        member: BootId,
        roster: Arc<Roster>,
    ) -> mpsc::Receiver<LifelineRequest> {
        let (requests, receiver) = mpsc::channel(BACKLOG);
        let destination = Destination::Lifelines(requests);

        self.insert(member, Purpose::Lifeline, Callee { roster, destination });
        receiver
    }

    /// Accepts watch streams for `member`. Dropping the guard closes them.
    pub(super) fn accept_watchers(&self, member: BootId, roster: Arc<Roster>) -> DropGuard {
        let closing = CancellationToken::new();
        let destination = Destination::Listener(closing.clone());

        self.insert(member, Purpose::Watch, Callee { roster, destination });
        closing.drop_guard()
    }

    fn insert(&self, member: BootId, purpose: Purpose, callee: Callee) {
        let mut callees = lock(&self.0);
        callees.retain(|_, it| it.is_open());
        callees.insert((member, purpose), callee);
    }

    /// Passes the stream to the requested member, if that member admits the caller.
    pub(super) async fn deliver(&self, request: Request) -> io::Result<()> {
        let Request { mut stream, to, purpose, caller, key } = request;

        let member = lock(&self.0).get(&(to, purpose)).filter(|it| it.is_open()).cloned();
        let Some(member) = member else {
            return Err(refuse(stream, NOT_HERE, "the requested member is not here").await);
        };

        let Some(grant) = member.roster.admit(caller, key).await else {
            return Err(refuse(stream, UNLISTED, "the store does not list the caller").await);
        };

        let streams = match member.destination {
            Destination::Member(streams) => streams,
            // A lifeline concerns only its caller's own process, so it outlives the grant.
            Destination::Lifelines(requests) => {
                send(&mut stream, &[ACCEPTED]).await?;
                let request = LifelineRequest { caller, stream: stream.detach()? };
                return requests
                    .try_send(request)
                    .map_err(|_full| io::ErrorKind::WouldBlock.into());
            }
            Destination::Listener(closing) => {
                send(&mut stream, &[ACCEPTED]).await?;
                let serving = watch::stream::serve(grant.apply(Box::new(stream)));
                tokio::spawn(async move { closing.run_until_cancelled(serving).await });
                return Ok(());
            }
        };

        let Ok(slot) = streams.try_reserve() else {
            return Err(refuse(stream, NOT_HERE, "the requested member accepts no streams").await);
        };
        send(&mut stream, &[ACCEPTED]).await?;

        let incoming = stream.pass()?;
        slot.send(Box::new(move || incoming().map(|stream| grant.apply(stream))));
        Ok(())
    }
}

/// Sends `response`, and returns `reason` for the log.
async fn refuse(mut stream: SecureStream, response: u8, reason: &'static str) -> io::Error {
    // The caller may already have disconnected.
    drop(send(&mut stream, &[response]).await);
    io::Error::other(reason)
}

async fn send(stream: &mut SecureStream, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}
