//! A round trip through owned records, which orders the stops that two holders announce at the same time.
//!
//! A holder announces a stop in its report, and then asks the group's other holders to echo a round number. Owned
//! records arrive in order, so an echo follows every announcement that its member made before it saw this one. Of two
//! concurrent announcements, each holder therefore sees the other's before it acts.
//!
//! On a store, a replacement uses the same round trip to learn that every peer has seen its hold (R41). A trial uses it
//! to learn that the reports of a witness are current (R31).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::BootId;

/// The value of the owned record `b`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) struct BarrierRecord {
    /// The latest round that this member has asked each peer to echo.
    pub(in crate::node) asks: BTreeMap<BootId, u64>,
    /// The latest round of each peer that this member has seen.
    pub(in crate::node) echoes: BTreeMap<BootId, u64>,
}

/// This member's side of the barriers with all its peers.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Barrier {
    record: BarrierRecord,
    /// The latest round that each peer has echoed.
    echoed: BTreeMap<BootId, u64>,
}

/// The effect of a peer's record.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Received {
    /// Whether this member's record has changed.
    pub(in crate::node) must_publish: bool,
    pub(in crate::node) has_new_echo: bool,
}

impl Barrier {
    /// Returns the record to publish, or `None` if it is empty.
    pub(in crate::node) fn record(&self) -> Option<&BarrierRecord> {
        Some(&self.record).filter(|it| !(it.asks.is_empty() && it.echoes.is_empty()))
    }

    pub(in crate::node) fn has_echoed(&self, peer: BootId, round: u64) -> bool {
        self.echoed.get(&peer) >= Some(&round)
    }

    /// Returns whether every peer has echoed the latest round that it was asked for.
    pub(in crate::node) fn is_complete(&self) -> bool {
        self.record.asks.iter().all(|(peer, round)| self.has_echoed(*peer, *round))
    }

    /// Asks a peer to echo `round`. Returns whether this member's record has changed.
    pub(in crate::node) fn ask(&mut self, peer: BootId, round: u64) -> bool {
        raise(&mut self.record.asks, peer, Some(round))
    }

    pub(in crate::node) fn receive(
        &mut self,
        me: BootId,
        peer: BootId,
        record: &BarrierRecord,
    ) -> Received {
        Received {
            must_publish: raise(&mut self.record.echoes, peer, record.asks.get(&me).copied()),
            has_new_echo: raise(&mut self.echoed, peer, record.echoes.get(&me).copied()),
        }
    }

    /// Forgets a peer that has left or failed.
    pub(in crate::node) fn forget(&mut self, peer: BootId) {
        for rounds in [&mut self.record.asks, &mut self.record.echoes, &mut self.echoed] {
            rounds.remove(&peer);
        }
    }
}

/// Stores `round` if it is higher than the peer's entry. Returns whether it was.
fn raise(rounds: &mut BTreeMap<BootId, u64>, peer: BootId, round: Option<u64>) -> bool {
    let higher = round.filter(|round| rounds.get(&peer) < Some(round));
    higher.map(|round| rounds.insert(peer, round)).is_some()
}
