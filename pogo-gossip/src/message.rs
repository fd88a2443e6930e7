//! Messages exchanged over peer connections, one per frame.

use std::net::SocketAddr;

use pogo_core::{record::Record, time::WallTime};
use serde::{Deserialize, Serialize};

use crate::{
    owned_records::{Delta, Progress},
    peer::{PeerId, Update},
    request_id::RequestId,
    shared_records::{ScopedKey, SyncMessage},
    swim::Packet,
};

/// A message on a link. Delivery is ordered and reliable while the link is open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message<A = SocketAddr> {
    /// The first message of each side.
    Hello(Hello<A>),
    /// A SWIM packet: a fallback probe, its reply, or peer state updates.
    Swim(Packet<A>),
    /// The versions of the sender's owned-record replicas. The receiver replies with the missing
    /// deltas, followed by [`Message::InStep`].
    Progress {
        /// The replica version for each owner.
        of: Vec<Progress>,
        /// Whether to also send the records of owners that are not listed.
        others: bool,
    },
    /// Changes to one peer's owned records.
    Owned(Delta),
    /// Marks the end of the deltas sent in reply to a `Progress`.
    InStep,
    /// Acknowledges the receiver's owned records up to this version.
    OwnedAck(u64),
    /// Shared records just written; the last part is answered by [`Message::PutAck`].
    Put {
        /// Batch id, assigned by the sender.
        batch: u64,
        /// The records.
        #[serde(deserialize_with = "crate::block_alloc::records")]
        records: Vec<(ScopedKey, Record)>,
        /// Another part of the same batch follows.
        more: bool,
    },
    /// Acknowledges that all parts of the given batch have been merged.
    PutAck(u64),
    /// An anti-entropy message for shared records.
    Sync(SyncMessage),
    /// Reads shared records (R3). The receiver sends the ones it has, then [`Message::Answered`].
    Get {
        /// Request id, assigned by the sender.
        question: u64,
        /// The keys to read.
        keys: Vec<ScopedKey>,
    },
    /// Marks the end of the records sent in reply to the `Get` with this id.
    Answered(u64),
    /// A quorum probe with its round number (R17). The receiver replies with [`Message::Counted`]
    /// if the sender is in its membership view.
    Ask(u64),
    /// The reply to the quorum probe of the given round.
    Counted(u64),
}

/// A notice about the link itself.
///
/// A signal is encoded as [`Message::Answered`] with a request id that is never assigned. A peer
/// ignores a signal that it does not know, whereas it closes the link on an unknown message type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Signal {
    /// The sender can decode compressed frames. 0.8.0 compresses nothing until it has received this.
    AcceptsCompression,
    /// The sender is alive, although bulk data may be delaying its other messages.
    Heartbeat,
    /// The sender has restored a snapshot, and ignores the receiver because its records are from before that (R42).
    Refused,
}

impl Signal {
    /// Returns the message that carries this signal. It must not be sent before `Hello`.
    pub const fn message<A>(self) -> Message<A> {
        Message::Answered(RequestId::Signal(self).encode())
    }
}

impl<A> Message<A> {
    /// Returns a read without keys, whose only content is its id.
    pub(crate) const fn empty_read(id: RequestId) -> Self {
        Self::Get { question: id.encode(), keys: Vec::new() }
    }

    /// Returns the notice that precedes a [`Message::PutAck`] if the sender has no working disk.
    pub(crate) const fn in_memory(batch: u64) -> Self {
        Self::Answered(RequestId::InMemory { batch }.encode())
    }

    /// Returns whether this message carries `signal`.
    pub const fn is_signal(&self, signal: Signal) -> bool {
        matches!(self, Self::Answered(id) if *id == RequestId::Signal(signal).encode())
    }

    /// Returns whether this is the no-op that a link's reader delivers while a frame is incomplete.
    pub(crate) const fn is_partial_frame(&self) -> bool {
        matches!(self, Self::OwnedAck(0))
    }

    /// Returns the shared records that this message carries.
    pub(crate) fn shared_records(&self) -> &[(ScopedKey, Record)] {
        if let Self::Put { records, .. }
        | Self::Sync(
            SyncMessage::Records { records, .. } | SyncMessage::Page { records, .. },
        ) = self
        {
            records
        } else {
            &[]
        }
    }

    /// Returns whether this message continues a multipart delta.
    pub const fn is_part(&self) -> bool {
        matches!(self, Self::Owned(delta) if delta.part > 0)
    }
}

/// The first message on a link: the sender's identity and its peer list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello<A = SocketAddr> {
    /// The sender.
    pub peer: PeerId,
    /// The sender's advertised address.
    pub addr: A,
    /// The sender's wall clock, used to detect clock skew (R2).
    pub wall: WallTime,
    /// All peers known to the sender, including itself and failed peers.
    pub peers: Vec<Update<A>>,
}
