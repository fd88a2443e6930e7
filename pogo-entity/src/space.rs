//! How the state and the records of the delivery protocols share one checkpoint.

use pogo_core::spec::limits;

const KIB: usize = 1024;

/// The limit for the state and all records together. The rest is for the checkpoint's fixed fields.
pub(crate) const TOTAL_BYTES: usize = limits::STATE_BYTES - 256;
/// The limit for the state. It leaves room for the ticket of its write.
pub(crate) const STATE_BYTES: usize = TOTAL_BYTES - 256;

/// The largest reply that is stored with a ticket.
pub(crate) const TICKET_REPLY_BYTES: usize = 4 * KIB;
/// The size of the tickets above which only small replies are stored.
pub(crate) const TICKETS_BYTES: usize = 128 * KIB;
pub(crate) const SMALL_REPLY_BYTES: usize = 64;

/// The limit for the reply or error that a result handler receives from a message.
pub(crate) const RESULT_BYTES: usize = 16 * KIB;
/// The size of the unconfirmed results above which a message must wait, unless its result is small.
pub(crate) const CROWDED_INBOX_BYTES: usize = 64 * KIB;
pub(crate) const SMALL_RESULT_BYTES: usize = KIB;
/// The size above which every message must wait.
pub(crate) const INBOX_BYTES: usize = 256 * KIB;

/// The limits for the items of one receiver or effect, and for all items.
pub(crate) const TARGET_BYTES: usize = 128 * KIB;
pub(crate) const OUTBOX_BYTES: usize = 384 * KIB;
/// The bytes by which the handler of a message may exceed both, and parked results the second.
pub(crate) const OUTBOX_RESERVE_BYTES: usize = 64 * KIB;
/// The limit for the traces of all items. They do not count towards the other limits of the outbox.
pub(crate) const TRACE_BYTES: usize = 32 * KIB;

/// Returns the limit for the keys. They leave half of the remaining room for the state to grow.
pub(crate) const fn key_bytes(state_bytes: usize) -> usize {
    TOTAL_BYTES.saturating_sub(state_bytes) / 2
}
