//! The meanings of the id in a [`Get`](crate::message::Message::Get) or an [`Answered`](crate::message::Message::Answered).
//!
//! A peer closes the link on an unknown message type, whereas it ignores an unknown id. The ids from 2^61 up therefore carry
//! other protocols. Ordinary reads never use them.

use crate::message::Signal;

/// The first id of [`RequestId::Dump`].
const DUMP: u64 = 1 << 61;
/// The first id of [`RequestId::InMemory`].
const IN_MEMORY: u64 = 1 << 62;
const END_OF_ROUND: u64 = 1 << 63;
const CREDIT: u64 = END_OF_ROUND + 1;
const REFUSED: u64 = u64::MAX - 2;
const HEARTBEAT: u64 = u64::MAX - 1;
const ACCEPTS_COMPRESSION: u64 = u64::MAX;

/// A decoded request id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestId {
    /// An ordinary read, or a reserved id that this release does not know.
    Read(u64),
    /// A step of a dump. The request and its refusal have `is_success` unset.
    Dump { request: DumpRequest, is_success: bool },
    /// The notice that precedes the acknowledgement of `batch` if the sender has no working disk.
    InMemory { batch: u64 },
    /// The empty read whose response marks the end of an anti-entropy round.
    EndOfRound,
    /// The empty read that serves as a credit probe.
    Credit,
    /// A notice about the link itself.
    Signal(Signal),
}

/// One step of the dump with the number `dump`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DumpRequest {
    pub(crate) dump: u64,
    pub(crate) step: DumpStep,
}

/// The steps of a dump, which `engine/dumps.rs` describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DumpStep {
    Sync,
    Hold,
    Release,
}

impl RequestId {
    /// Returns the id that requests `step` of the dump with the number `dump`.
    pub(crate) const fn dump(dump: u64, step: DumpStep) -> Self {
        Self::Dump { request: DumpRequest { dump, step }, is_success: false }
    }

    pub(crate) const fn encode(self) -> u64 {
        match self {
            Self::Read(id) => id,
            Self::Dump { request, is_success } => {
                let step = match request.step {
                    DumpStep::Sync => 0,
                    DumpStep::Hold => 1,
                    DumpStep::Release => 2,
                };
                DUMP | request.dump << 3 | step << 1 | is_success as u64
            }
            Self::InMemory { batch } => IN_MEMORY | (batch % IN_MEMORY),
            Self::EndOfRound => END_OF_ROUND,
            Self::Credit => CREDIT,
            Self::Signal(Signal::Refused) => REFUSED,
            Self::Signal(Signal::Heartbeat) => HEARTBEAT,
            Self::Signal(Signal::AcceptsCompression) => ACCEPTS_COMPRESSION,
        }
    }

    pub(crate) const fn parse(id: u64) -> Self {
        match id {
            DUMP..IN_MEMORY => {
                let step = match id >> 1 & 3 {
                    0 => DumpStep::Sync,
                    1 => DumpStep::Hold,
                    2 => DumpStep::Release,
                    _ => return Self::Read(id),
                };
                let request = DumpRequest { dump: (id - DUMP) >> 3, step };
                Self::Dump { request, is_success: id & 1 == 1 }
            }
            IN_MEMORY..END_OF_ROUND => Self::InMemory { batch: id - IN_MEMORY },
            END_OF_ROUND => Self::EndOfRound,
            CREDIT => Self::Credit,
            REFUSED => Self::Signal(Signal::Refused),
            HEARTBEAT => Self::Signal(Signal::Heartbeat),
            ACCEPTS_COMPRESSION => Self::Signal(Signal::AcceptsCompression),
            _ => Self::Read(id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_that_of_0_8_0() {
        let request = DumpRequest { dump: 2, step: DumpStep::Hold };

        for (id, encoded) in [
            (RequestId::Read(7), 7),
            (RequestId::Read(0x1fff_ffff_ffff_ffff), 0x1fff_ffff_ffff_ffff),
            (RequestId::dump(2, DumpStep::Sync), 0x2000_0000_0000_0010),
            (RequestId::dump(2, DumpStep::Hold), 0x2000_0000_0000_0012),
            (RequestId::Dump { request, is_success: true }, 0x2000_0000_0000_0013),
            (RequestId::dump(2, DumpStep::Release), 0x2000_0000_0000_0014),
            (RequestId::InMemory { batch: 0 }, 0x4000_0000_0000_0000),
            (RequestId::InMemory { batch: 5 }, 0x4000_0000_0000_0005),
            (RequestId::EndOfRound, 0x8000_0000_0000_0000),
            (RequestId::Credit, 0x8000_0000_0000_0001),
            (RequestId::Signal(Signal::Refused), 0xffff_ffff_ffff_fffd),
            (RequestId::Signal(Signal::Heartbeat), 0xffff_ffff_ffff_fffe),
            (RequestId::Signal(Signal::AcceptsCompression), 0xffff_ffff_ffff_ffff),
        ] {
            assert_eq!(id.encode(), encoded);
            assert_eq!(RequestId::parse(encoded), id);
        }
    }

    #[test]
    fn unknown_reserved_id_is_an_ordinary_read() {
        for id in [0x2000_0000_0000_0016, 0x8000_0000_0000_0002, 0xffff_ffff_ffff_fffc] {
            assert_eq!(RequestId::parse(id), RequestId::Read(id));
        }
    }
}
