//! The beginning of streams: dialling, being dialled, and who does not belong here.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use pogo_net::{
    accept::accept_all,
    machine::THIS,
    stream::{Failed, Proved, Purpose, Realms, Sealed, introduce, welcome},
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::timeout,
};

use super::{
    bind::look_up,
    knock::is_deserted,
    network::{Arrival, Patience},
    ways::CallTransport,
};
use crate::{
    LOG,
    address::HostPort,
    driver::{Counters, random},
    engine::DialError,
    wire::Realm,
};

/// Takes streams in for as long as it is polled.
pub(super) struct Door {
    pub(super) tcp: TcpListener,
    pub(super) realm: Arc<Realm>,
    pub(super) ways: Arc<CallTransport>,
    pub(super) patience: Duration,
    pub(super) counters: Arc<Counters>,
    pub(super) arrivals: mpsc::UnboundedSender<Arrival>,
}

impl Door {
    pub(super) async fn keep(self) {
        let crowded_out = || self.counters.note(|it| it.crowded_out += 1);
        let failed = |error| tracing::warn!(target: LOG, %error, "cannot accept a connection");
        accept_all(&self.tcp, |tcp| self.handshake(tcp), crowded_out, failed).await;
    }

    /// Lets a stream in that proves to belong here.
    fn handshake(&self, tcp: TcpStream) -> impl Future<Output = ()> + Send + use<> {
        let (realm, patience) = (Arc::clone(&self.realm), self.patience);
        let ways = Arc::clone(&self.ways);
        let (counters, arrivals) = (Arc::clone(&self.counters), self.arrivals.clone());
        async move {
            let realms = Realms { links: Some(&realm), calls: &ways.realm };
            match timeout(patience, welcome(tcp, realms)).await {
                Ok(Ok((proved, Purpose::Calls))) => {
                    // Whoever asked for a member that is not here was told.
                    drop(ways.switchboard.connect(Sealed::new(proved), Sealed::pass).await);
                }
                Ok(Ok((stream, Purpose::Links))) => {
                    let made = Arrival::Made { dialled: None, stream: Box::new(stream) };
                    // Nobody listens any more where that fails.
                    drop(arrivals.send(made));
                }
                Ok(Err(Some(refusal))) => {
                    tracing::debug!(target: LOG, %refusal, "turned a connection away");
                    counters.note(|it| it.refused_streams.count(refusal));
                }
                Ok(Err(None)) => {}
                Err(_elapsed) => counters.note(|it| it.late_handshakes += 1),
            }
        }
    }
}

/// How many addresses of one name are dialled, all at once.
const AT_ONCE: usize = 16;

/// A name under which any number of peers may be found.
pub(super) struct Call {
    pub(super) name: HostPort,
    /// Where this peer listens: others must be able to answer its datagrams.
    pub(super) ours: SocketAddr,
    /// Whom it has dialled and has a link to.
    pub(super) linked: BTreeSet<SocketAddr>,
    pub(super) realm: Arc<Realm>,
    pub(super) patience: Patience,
}

impl Call {
    /// Makes a stream to everybody who is found under the name. The error is that of somebody who
    /// did not answer, whoever else did.
    pub(super) async fn dial_all(
        self,
        answered: impl Fn(SocketAddr, Proved, bool),
    ) -> Result<(), DialError> {
        // No patience but the resolver's: it has further name servers to ask, and one look-up that
        // lasts is better than several.
        let found = look_up(&self.name).await.and_then(|found| self.worth_dialling(found));
        let found =
            found.map_err(|error| DialError::Unreachable(format!("{}: {error}", self.name)))?;
        if found.is_empty() {
            return Err(DialError::Met);
        }
        self.dial_each(found, answered).await
    }

    /// Dials all at once, each with a patience of its own. `answered` gets every stream as soon as
    /// it stands, and whether nobody else is waited for or was missed.
    pub(super) async fn dial_each(
        &self,
        addrs: Vec<SocketAddr>,
        answered: impl Fn(SocketAddr, Proved, bool),
    ) -> Result<(), DialError> {
        let dial = |addr| async move { (addr, dial(addr, &self.realm, self.patience).await) };
        let mut dials: FuturesUnordered<_> = addrs.into_iter().map(dial).collect();
        let mut missed = None;
        while let Some((addr, dialled)) = dials.next().await {
            match dialled {
                Ok(stream) => answered(addr, stream, dials.is_empty() && missed.is_none()),
                Err(error) => missed = Some(worse(missed, error)),
            }
        }
        missed.map_or(Ok(()), Err)
    }

    /// The addresses that may lead to somebody new; this peer's own only where there is no other.
    /// Of very many others each time.
    pub(super) fn worth_dialling(&self, mut found: Vec<SocketAddr>) -> io::Result<Vec<SocketAddr>> {
        let takes_both = self.ours.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED);
        let suits = |addr: &SocketAddr| takes_both || addr.is_ipv4() == self.ours.is_ipv4();
        if found.iter().any(suits) {
            found.retain(suits);
        }
        if found.iter().any(|addr| !THIS.is_here(self.ours, *addr)) {
            found.retain(|addr| !THIS.is_here(self.ours, *addr));
        }
        found.retain(|addr| !self.linked.contains(addr));
        if found.len() > AT_ONCE {
            let start = usize::from(u16::from_le_bytes(random()?)) % found.len();
            found.rotate_left(start);
            found.truncate(AT_ONCE);
        }
        Ok(found)
    }
}

/// Which of two errors says more: refused is only who was refused everywhere.
fn worse(one: Option<DialError>, other: DialError) -> DialError {
    match (one, &other) {
        (None | Some(DialError::Refused), _)
        | (Some(DialError::Unreachable(_)), DialError::Rejected(_)) => other,
        (Some(one), _) => one,
    }
}

/// Makes a stream to a peer. That is refused only where it `knocks`, and nobody takes datagrams either.
pub(super) async fn dial_peer(
    to: SocketAddr,
    realm: &Realm,
    patience: Patience,
    knocks: bool,
) -> Result<Proved, DialError> {
    match dial(to, realm, patience).await {
        Err(DialError::Refused) => {}
        dialled => return dialled,
    }
    if knocks && within(patience.connect, is_deserted(to, realm)).await.unwrap_or(false) {
        return Err(DialError::Refused);
    }
    Err(DialError::Unreachable(format!("{to}: streams are refused")))
}

/// Makes a stream to one address.
pub(super) async fn dial(
    to: SocketAddr,
    realm: &Realm,
    patience: Patience,
) -> Result<Proved, DialError> {
    let unreachable = |why: String| DialError::Unreachable(format!("{to}: {why}"));
    let tcp = match within(patience.connect, TcpStream::connect(to)).await {
        Ok(tcp) if is_oneself(&tcp) => return Err(DialError::Refused),
        Ok(tcp) => tcp,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            return Err(DialError::Refused);
        }
        Err(error) => return Err(unreachable(error.to_string())),
    };
    let introduced = timeout(patience.handshake, introduce(tcp, realm)).await;
    introduced.unwrap_or_else(|_elapsed| Err(late(patience.handshake).into())).map_err(|failed| {
        match failed {
            Failed::Rejected(reject) => DialError::Rejected(format!("{to}: {reject}")),
            Failed::Broke(_) => unreachable(failed.to_string()),
        }
    })
}

async fn within<T>(patience: Duration, what: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(patience, what).await.unwrap_or_else(|_elapsed| Err(late(patience)))
}

fn late(patience: Duration) -> io::Error {
    let why = format!("no answer within {} ms", patience.as_millis());
    io::Error::new(io::ErrorKind::TimedOut, why)
}

/// Where nobody listens on a port that the system also gives to those who dial, it may give that
/// very port, and the connection meets itself.
fn is_oneself(tcp: &TcpStream) -> bool {
    matches!((tcp.local_addr(), tcp.peer_addr()), (Ok(local), Ok(peer)) if local == peer)
}
