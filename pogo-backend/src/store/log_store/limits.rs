//! The sizes of a session's batches.

use crate::store::{BatchSize, SharedLimit};

/// The largest batch of records, which limits how long other writers wait. A single record can be larger.
pub(super) const MAX_RECORDS: BatchSize = BatchSize { items: 250, bytes: 1024 * 1024 };
const MAX_CLAIMS: BatchSize = BatchSize::items(500);

/// One limit for each kind of request, because their costs differ. They outlast a connection, which a timeout ends.
#[derive(Debug)]
pub struct Limits {
    /// The backend measures these, because it may combine several writes into one request.
    pub writes: SharedLimit,
    pub(super) reads: SharedLimit,
    pub(super) deletions: SharedLimit,
    pub(super) claims: SharedLimit,
    pub(super) dump_pages: SharedLimit,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            writes: SharedLimit::up_to(MAX_RECORDS),
            reads: SharedLimit::up_to(MAX_RECORDS),
            deletions: SharedLimit::up_to(MAX_RECORDS),
            claims: SharedLimit::up_to(MAX_CLAIMS),
            dump_pages: SharedLimit::up_to(BatchSize::items(super::dump::MAX_RECORDS)),
        }
    }
}
