//! Keeps congestion from being mistaken for a failure.
//!
//! Probes share a connection with records and calls, and can wait behind them for longer than the
//! detection window. The receiver of bulk data therefore treats it as a heartbeat, and sends
//! heartbeats back for the sender. A heartbeat restarts a suspicion timeout and keeps its link open.

use pogo_gossip::{
    driver::Network,
    engine::{Input, LinkId},
    message::Signal,
};

use super::{Node, TaskEvent, bulk_meter::Source};

impl Node {
    /// Reports a heartbeat to both ends of a connection on which bulk data is arriving.
    pub(super) fn on_bulk_data(&mut self, source: Source) {
        // libp2p does not reveal a socket's connection id. Skip the peer's older connections,
        // which may be half-open or belong to its previous process.
        let may_carry_data = |link: &LinkId| {
            let open = self.links.get(link).filter(|open| open.has_sent_hello);
            let connection = open.and_then(|open| self.connections.get(&open.connection));
            connection.is_some_and(|remote| remote.since >= source.since)
        };
        let links = self.by_peer.get(&source.peer).into_iter().flatten().map(|(_, link)| *link);
        let links: Vec<LinkId> = links.filter(may_carry_data).collect();

        for link in links {
            self.report_heartbeat(link);
            self.send(link, &Signal::Heartbeat.message());
        }
    }

    /// Reports heartbeats for as long as a relayed link is open.
    ///
    /// Traffic for other members can delay the link at the relay, where this member cannot see it.
    /// The relay monitors its own connection to the peer, and closes the circuit if that fails.
    pub(super) fn keep_relayed_link_alive(&mut self, link: LinkId) {
        if !self.links.contains_key(&link) {
            return;
        }

        // Without any direct link, the relay itself is unreachable.
        if self.links.values().any(|open| !open.is_relayed) {
            self.report_heartbeat(link);
        }

        self.schedule(self.dial_timeout / 2, TaskEvent::RelayedHeartbeat(link));
    }

    fn report_heartbeat(&mut self, link: LinkId) {
        self.inputs.push_back(Input::Received { link, message: Signal::Heartbeat.message() });
    }
}
