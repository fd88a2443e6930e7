//! Dials: what the engine asks for, and the connections that are tried for it.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map::Entry},
    io,
    time::Duration,
};

use futures_util::future::join_all;
use libp2p::{
    Multiaddr,
    swarm::{
        ConnectionId, DialError as SwarmError,
        dial_opts::{DialOpts, PeerCondition},
    },
};
use pogo_gossip::{
    driver::refuses_datagrams,
    engine::{DialError, Input, Target},
};
use tokio::{net::TcpStream, time::timeout};

use super::{Arrival, Node};
use crate::{
    LOG,
    address::{is_quic, socket},
    identity::Identity,
};

/// How long and how often a dial waits for those who knock: it may be one of them.
const KNOCKING: Duration = Duration::from_millis(100);
const PUT_OFF: u32 = 5;

/// So much earlier than others the direct ways to a peer behind NAT are tried: mostly they lead nowhere.
const HEAD_START: Duration = Duration::from_millis(250);

/// One dial of the engine's, or of somebody whom mDNS has found.
#[derive(Debug, Default)]
pub(super) struct Call {
    /// What the engine calls it.
    pub(super) target: Option<Target<Identity>>,
    /// Connections that may still come of it.
    open: BTreeSet<ConnectionId>,
    /// Ways to try where those before them lead to nobody.
    others: VecDeque<Vec<Multiaddr>>,
    /// Somebody answered, and others were still waited for.
    answered: bool,
    /// This member itself was found there.
    is_self: bool,
    missed: Option<DialError>,
    /// It was looked for where it was met last.
    is_looked_for: bool,
    /// How often it was put off.
    waited: u32,
}

/// All dials under way.
#[derive(Debug, Default)]
pub(super) struct Calls {
    all: BTreeMap<u64, Call>,
    by_connection: BTreeMap<ConnectionId, u64>,
    last: u64,
}

impl Calls {
    pub(super) fn begin(&mut self, target: Option<Target<Identity>>) -> u64 {
        self.last += 1;
        self.all.insert(self.last, Call { target, ..Call::default() });
        self.last
    }

    /// The connection of a dial stands and belongs here; answers whom the engine takes it for.
    pub(super) fn answer(
        &mut self,
        connection: ConnectionId,
        peer: Identity,
    ) -> Option<Target<Identity>> {
        let number = self.by_connection.remove(&connection)?;
        let call = self.all.get_mut(&number)?;
        call.open.remove(&connection);
        if matches!(call.target, Some(Target::Seed(_))) && !call.is_done() {
            call.answered = true;
            return Some(Target::Peer(peer));
        }
        let call = self.all.remove(&number)?;
        for connection in &call.open {
            self.by_connection.remove(connection);
        }
        call.target
    }

    /// A connection that somebody else has begun may be the answer.
    fn wait_for(&mut self, number: u64, connection: ConnectionId) {
        if let (Some(call), Entry::Vacant(place)) =
            (self.all.get_mut(&number), self.by_connection.entry(connection))
        {
            place.insert(number);
            call.open.insert(connection);
        }
    }

    /// Whoever may be found there has a link.
    pub(super) fn note_answered(&mut self, number: u64) {
        if let Some(call) = self.all.get_mut(&number) {
            call.answered = true;
        }
    }

    /// Only this member itself is found there.
    pub(super) fn note_self(&mut self, number: u64) {
        if let Some(call) = self.all.get_mut(&number) {
            call.is_self = true;
        }
    }

    fn call(&mut self, connection: ConnectionId) -> Option<(u64, &mut Call)> {
        let number = self.by_connection.remove(&connection)?;
        let call = self.all.get_mut(&number)?;
        call.open.remove(&connection);
        Some((number, call))
    }
}

impl Call {
    /// Whether nothing else is waited for, and nobody was missed.
    fn is_done(&self) -> bool {
        self.open.is_empty() && self.missed.is_none()
    }

    fn miss(&mut self, error: DialError) {
        let is_worse = match (&self.missed, &error) {
            (None, _) | (Some(DialError::Unreachable(_)), DialError::Rejected(_)) => true,
            (Some(_), _) => false,
        };
        if is_worse {
            self.missed = Some(error);
        }
    }
}

impl Node {
    /// Dials a peer where it says that it is: over TCP, for a system says at once where a process is
    /// gone; then over QUIC, and then through its relays.
    pub(super) fn dial_peer(&mut self, peer: Identity) {
        let (direct, relayed) = self.book.ways(peer);
        let (quic, tcp): (Vec<_>, Vec<_>) = direct.into_iter().partition(is_quic);
        let number = self.calls.begin(Some(Target::Peer(peer)));
        if tcp.is_empty() && !quic.is_empty() {
            self.look_who_is_home(number, peer);
        }
        if !relayed.is_empty() {
            self.later(HEAD_START, Arrival::Hurry(number));
        }
        if let Some(call) = self.calls.all.get_mut(&number) {
            call.others = [tcp, quic, relayed].into_iter().filter(|it| !it.is_empty()).collect();
        }
        // It may have been quicker.
        let begun =
            self.connections.iter().find(|(_, it)| it.is_new && !it.is_stalled && it.peer == peer);
        if let Some(connection) = begun.map(|(connection, _)| *connection) {
            self.calls.wait_for(number, connection);
        }
        self.go_on(number);
    }

    /// Tries all ways that are left at once.
    pub(super) fn on_hurry(&mut self, number: u64) {
        let Some(call) = self.calls.all.get_mut(&number) else { return };
        let Some(Target::Peer(peer)) = call.target else { return };
        for ways in std::mem::take(&mut call.others) {
            self.try_peer(number, peer, ways);
        }
        self.go_on(number);
    }

    /// Tries all of these ways to a peer at once.
    pub(super) fn try_peer(&mut self, number: u64, peer: Identity, ways: Vec<Multiaddr>) {
        let opts = DialOpts::peer_id(peer.node()).condition(PeerCondition::Always);
        // A port of its own: that of the last connection may be held up by what was lost of it.
        self.try_dial(number, opts.addresses(ways).allocate_new_port().build());
    }

    /// Dials whoever is at these addresses.
    pub(super) fn dial_spots(&mut self, number: u64, ways: Vec<Multiaddr>) {
        let linked: BTreeSet<&Multiaddr> = self.connections.values().map(|it| &it.addr).collect();
        let (known, ways): (Vec<_>, Vec<_>) = ways.into_iter().partition(|it| linked.contains(it));
        if let Some(call) = self.calls.all.get_mut(&number) {
            call.answered |= !known.is_empty();
        }
        for way in ways {
            self.try_dial(number, DialOpts::unknown_peer_id().address(way).build());
        }
        self.go_on(number);
    }

    fn try_dial(&mut self, number: u64, opts: DialOpts) {
        let connection = opts.connection_id();
        let Some(call) = self.calls.all.get_mut(&number) else { return };
        call.open.insert(connection);
        self.calls.by_connection.insert(connection, number);
        if let Err(error) = self.swarm.dial(opts) {
            self.note_miss(connection, &error);
        }
        self.later(self.patience, Arrival::Late(number));
    }

    /// A dial made no connection.
    pub(super) fn on_missed(&mut self, connection: ConnectionId, error: &SwarmError) {
        if let Some(number) = self.note_miss(connection, error) {
            self.go_on(number);
        }
    }

    fn note_miss(&mut self, connection: ConnectionId, error: &SwarmError) -> Option<u64> {
        let (number, call) = self.calls.call(connection)?;
        // Its own addresses are taken out before anybody is dialled.
        let is_self = matches!(error, SwarmError::LocalPeerId { .. } | SwarmError::NoAddresses);
        if is_self && matches!(call.target, Some(Target::Seed(_))) {
            call.is_self = true;
        } else {
            call.miss(DialError::Unreachable(why(error)));
        }
        if let SwarmError::LocalPeerId { address } = error {
            self.warn_of_double(address);
        }
        Some(number)
    }

    /// What came of a connection is no link.
    pub(super) fn on_no_link(&mut self, connection: ConnectionId, error: DialError) {
        let Some((number, call)) = self.calls.call(connection) else { return };
        let is_nearby = matches!(call.target, Some(Target::Seed(it)) if it >= self.bootstrap.len());
        if let (DialError::Rejected(why), true) = (&error, is_nearby) {
            // Others may be on that network as well: they keep nobody from beginning.
            tracing::warn!(target: LOG, %why, "somebody nearby does not belong to this cluster");
            call.is_self = true;
        } else {
            call.miss(error);
        }
        self.go_on(number);
    }

    /// A name stands for nobody.
    pub(super) fn on_lost(&mut self, number: u64, error: DialError) {
        if let Some(call) = self.calls.all.get_mut(&number) {
            call.miss(error);
            self.go_on(number);
        }
    }

    /// Those who have not answered by now are waited for no more; if they still do, that is a link, too.
    pub(super) fn on_late(&mut self, number: u64) {
        let Some(call) = self.calls.all.get_mut(&number) else { return };
        let connections = &self.connections;
        let late: Vec<ConnectionId> =
            call.open.iter().filter(|it| !connections.contains_key(it)).copied().collect();
        for connection in &late {
            call.open.remove(connection);
            self.calls.by_connection.remove(connection);
        }
        if !late.is_empty() {
            let within = self.patience.as_millis();
            call.miss(DialError::Unreachable(format!("no answer within {within} ms")));
        }
        self.go_on(number);
    }

    /// A division may have cut a greeting short. The peer is dialled anew, or it would stay away for as long
    /// as a greeting may take; one that still ends makes a link, too.
    pub(super) fn on_stalled(&mut self, connection: ConnectionId) {
        let Some(there) = self.connections.get_mut(&connection).filter(|it| it.is_new) else {
            return;
        };
        there.is_stalled = true;
        let call = self.calls.by_connection.get(&connection).and_then(|it| self.calls.all.get(it));
        if call.is_some_and(|it| matches!(it.target, Some(Target::Peer(_)))) {
            let why = format!("{}: the greeting does not end", there.addr);
            self.on_no_link(connection, DialError::Unreachable(why));
        }
    }

    /// Tries what is left to try, or tells the engine what came of it.
    pub(super) fn go_on(&mut self, number: u64) {
        let Some(call) = self.calls.all.get_mut(&number) else { return };
        if !call.open.is_empty() {
            return;
        }
        if let Some(Target::Peer(peer)) = call.target {
            // Of two that hear of each other the lower begins. Where many do at once, that may take a while.
            let may_knock = self.me > peer && !self.knocking.is_empty();
            if may_knock && !self.book.has_met(peer) && call.waited < PUT_OFF {
                call.waited += 1;
                let again = Arrival::Home { number, is_deserted: false };
                return self.later(KNOCKING, again);
            }
            if call.waited > 0 && self.by_peer.contains_key(&peer) {
                call.others.clear();
                call.answered = true;
            }
            if call.missed.is_some() && !std::mem::replace(&mut call.is_looked_for, true) {
                return self.look_who_is_home(number, peer);
            }
            if let Some(ways) = call.others.pop_front() {
                return self.try_peer(number, peer, ways);
            }
        }
        let Some(Call { target: Some(target), answered, is_self, missed, .. }) =
            self.calls.all.remove(&number)
        else {
            return;
        };
        let error = match missed {
            Some(error) => error,
            None if answered => DialError::Met,
            None if is_self => return self.meet_oneself(target),
            None => DialError::Unreachable("nobody has said yet where it is".to_owned()),
        };
        self.inputs.push_back(Input::DialFailed { target, error });
    }

    /// Looks whether nobody is left where a peer was.
    fn look_who_is_home(&mut self, number: u64, peer: Identity) {
        let home = self.book.ways_home(peer);
        let (patience, arrivals) = (self.patience, self.shared.arrivals.clone());
        self.spawn(async move {
            let is_deserted = !home.is_empty() && {
                let asked = join_all(home.iter().map(refuses));
                let refused = timeout(patience, asked).await.unwrap_or_default();
                !refused.is_empty() && refused.into_iter().all(|it| it.unwrap_or(false))
            };
            // Nobody listens any more where that fails.
            drop(arrivals.send(Arrival::Home { number, is_deserted }));
        });
    }

    /// Nobody is left where a peer was, or there may be.
    pub(super) fn on_home(&mut self, number: u64, is_deserted: bool) {
        if !is_deserted {
            return self.go_on(number);
        }
        // Ways that are still tried lead nowhere, or make a link by themselves.
        if let Some(Call { target: Some(target), open, .. }) = self.calls.all.remove(&number) {
            for connection in &open {
                self.calls.by_connection.remove(connection);
            }
            self.inputs.push_back(Input::DialFailed { target, error: DialError::Refused });
        }
    }

    pub(super) fn later(&mut self, after: Duration, arrival: Arrival) {
        let arrivals = self.shared.arrivals.clone();
        self.spawn(async move {
            tokio::time::sleep(after).await;
            drop(arrivals.send(arrival));
        });
    }
}

/// Whether nobody listens at an address.
async fn refuses(way: &Multiaddr) -> io::Result<bool> {
    let Some(addr) = socket(way) else { return Ok(false) };
    if is_quic(way) {
        // Who listens there is silent: it is no packet of QUIC.
        return refuses_datagrams(addr, &[0]).await;
    }
    match TcpStream::connect(addr).await {
        Ok(_) => Ok(false),
        Err(error) => Ok(error.kind() == io::ErrorKind::ConnectionRefused),
    }
}

/// What a failed dial means, in one line.
fn why(error: &SwarmError) -> String {
    if let SwarmError::Transport(tried) = error {
        let each = tried.iter().map(|(addr, error)| format!("{addr}: {}", root(error)));
        return each.collect::<Vec<_>>().join("; ");
    }
    if let SwarmError::WrongPeerId { obtained, address } = error {
        return format!("{address}: {obtained} answers there");
    }
    error.to_string()
}

/// The error that led to all others.
fn root(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
