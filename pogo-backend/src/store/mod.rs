//! Building blocks for backends that use an external store, such as etcd, Redis or PostgreSQL.
//!
//! They cover value encoding, the owned-record log, data loss detection, event ordering,
//! compare-and-set writes, flow control, lease timing and reconnection. The backend performs all I/O.

mod advice;
mod batch_limit;
mod challenge_records;
mod codec;
mod connection;
mod feed;
mod feed_records;
mod generation;
mod lanes;
mod lease;
#[doc(hidden)]
pub mod log_store;
mod owned_record_log;
mod paging;
mod quota;
mod records;
pub mod row_loss;
mod seal;
#[cfg(test)]
mod tests;
mod value_sizes;

pub use pogo_core::stored::encode;

pub use self::{
    codec::{ConnectionId, Presence, Segment, decode},
    generation::{
        EpochError, JoinedGeneration, KnownState, LARGEST_EPOCH, NextGeneration, StoreGeneration,
        Witnesses, first_epoch, next_epoch,
    },
    owned_record_log::{Log, Reports},
    quota::parse_quota,
    records::{StoredRecord, Table, Write, put},
};
pub use self::{
    connection::{Disconnect, Link, Outage, OutageLog, lock},
    feed::{Events, FeedItem, Receiver, Sender, Written, channel},
    lanes::{Admitted, Lanes},
    lease::LastRenewal,
    value_sizes::ValueSizes,
};
// Shared by Pogo's own backends.
pub use self::{
    advice::{TlsAdvice, missing_settings},
    batch_limit::SharedLimit,
    generation::random_u64,
    lease::{capabilities, fallback_delay, renewal_interval},
    paging::{JoinProgress, PageSize},
};
pub use self::{
    batch_limit::{BatchLimit, BatchSize},
    feed_records::{FeedRecord, SnapshotRecords, latest_values},
    records::{MAX_VALUE_BYTES, check_size},
    seal::{GenerationHistory, Seal},
};
