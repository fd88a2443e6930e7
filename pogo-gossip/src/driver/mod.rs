//! What drives an engine: the sessions, the disk and a network, on a thread of their own.
//!
//! ```text
//!   sessions --commands--> thread: engine <--inputs--- network
//!            <--events----                ---outputs->
//!                                  |  ^
//!                                  v  |
//!                                  disk
//! ```
//!
//! The thread has a runtime of its own, whatever number of supervisors share it. What carries the
//! messages is a [`Network`]: UDP and TCP are one, libp2p is another.

mod alarm;
mod contacts;
mod knock;
pub mod link;
mod registry;
mod session;
#[cfg(test)]
mod tests;
mod thread;
mod traffic;

use std::{
    fmt::Debug,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::ClusterName,
    membership::{Capabilities, Durability, MembershipError, Stream, Switchboard},
};

pub(crate) use self::{
    contacts::ContactBoard,
    thread::{Command, Joining},
};
pub use pogo_core::backend::random;

pub use self::{
    knock::refuses_datagrams,
    registry::{Registry, Standing},
    thread::Transport,
    traffic::{Counters, Refusals, Traffic},
};
use crate::{
    engine::{Config, Input, LinkId, Target},
    message::Message,
    peer::{Address, PeerId},
    swim::Packet,
    timing::Timing,
};

/// What carries the messages of one peer. Inputs for its engine come out, the engine's outputs go
/// in, and only what is `async` waits.
pub trait Network: Debug + Sized + 'static {
    /// The backend's name.
    const NAME: &'static str;
    /// Where peers are found.
    type Address: Address;
    /// How it is set up. Supervisors with the same settings share one.
    type Config: Debug + Clone + PartialEq + Send + Sync + 'static;
    /// What can be read of it while it runs, from other threads.
    type Gauges: Debug + Send + Sync + 'static;

    /// Where it listens, if no other of this process can listen there.
    fn listens_on(config: &Self::Config) -> Option<String>;

    /// The folder that keeps the shared records, and how long its disk may owe an answer.
    fn data(config: &Self::Config) -> Option<(&Path, Duration)>;

    /// The streams between members, beside the links; `None` where it has none.
    fn ways(_gauges: &Self::Gauges) -> Option<&dyn Ways<Self::Address>> {
        None
    }

    /// Opens it for a peer.
    ///
    /// # Errors
    /// [`MembershipError`]; nothing is left open.
    ///
    /// # Cancel safety
    /// Dropping the future closes what it has opened.
    fn open(
        settings: Settings<Self::Config>,
        me: PeerId,
    ) -> impl Future<Output = Result<Opened<Self>, MembershipError>>;

    /// Waits until there may be something to [`poll`](Self::poll).
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing.
    fn ready(&mut self) -> impl Future<Output = ()>;

    /// The next thing that happened, if something has.
    fn poll(&mut self) -> Option<Input<Self::Address>>;

    /// Sends a datagram; it may be lost.
    fn send_datagram(&self, to: Self::Address, packet: &Packet<Self::Address>);

    /// Makes a link, or says why there is none.
    fn dial(&mut self, target: Target<Self::Address>);

    /// Dials a peer whose death a refusal may prove. A network may spare itself that proof in other
    /// dials of peers, and then calls none of those refused.
    fn check_on(&mut self, peer: Self::Address) {
        self.dial(Target::Peer(peer));
    }

    /// Queues a message; a link that cannot take it closes.
    fn send(&mut self, link: LinkId, message: &Message<Self::Address>);

    /// The same for each of `links`. A network may encode the message once for all.
    fn send_to_all(&mut self, links: &[LinkId], message: &Message<Self::Address>) {
        for link in links {
            self.send(*link, message);
        }
    }

    /// Closes a link once what was sent is out.
    fn close(&mut self, link: LinkId);

    /// Counts a peer that was found dead, and how long it had been doubted.
    fn note_death(&self, after: Duration);

    /// Closes everything; what was sent has so long to arrive.
    fn shut_down(self, within: Duration) -> impl Future<Output = ()>;
}

/// Streams for what members ask each other. They need neither the thread nor its runtime.
pub trait Ways<A>: Debug + Send + Sync {
    /// Opens one to the peer at an address.
    ///
    /// # Errors
    /// Where nobody is there who belongs here.
    fn open(&self, to: A) -> BoxFuture<'static, io::Result<Stream>>;

    /// Where others find the members of this process.
    fn switchboard(&self) -> &Switchboard;
}

/// A network that stands.
#[derive(Debug)]
pub struct Opened<N: Network> {
    /// What carries the messages.
    pub network: N,
    /// The settings of its engine.
    pub engine: Config<N::Address>,
    /// What can be read of it from other threads.
    pub gauges: N::Gauges,
}

/// What makes two transports the same one.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings<C> {
    /// How the network is set up.
    pub config: C,
    /// The cluster that it takes part in.
    pub cluster: ClusterName,
}

/// What a backend with such an engine promises; `data` is where it keeps records, if it does.
pub const fn capabilities(timing: &Timing, data: Option<&PathBuf>) -> Capabilities {
    let mut capabilities = Capabilities::least(timing.detection, timing.view_settle);
    capabilities.contacts = true;
    if data.is_some() {
        capabilities.durability = Durability::Disk;
    }
    capabilities
}
