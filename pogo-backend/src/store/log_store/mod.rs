//! The membership session of a store with a consecutively numbered change log, such as Redis or PostgreSQL.
//!
//! A backend implements the traits in `interface`, whose methods are single requests. This module has the protocol:
//! joining, lease renewals, the feed, reconnection, loss detection and dumps. It is not part of the stable API.

mod claims;
mod dump;
mod entry;
mod error;
mod feed;
mod generation;
mod holds;
mod interface;
mod joining;
mod lease;
mod limits;
mod presence;
mod reconnect;
mod records;
mod rows;
mod session;
mod snapshot;

pub use self::{
    claims::StoredClaim,
    dump::{DumpScan, LogPosition, Reread},
    entry::{Change, Entry, SESSION_BYTES, is_consecutive, session_id},
    error::{ErrorKind, Intent, StoreError},
    generation::{Evidence, RetainedStates, bump_epoch, read_epoch},
    interface::{LogLine, LogReader, LogStore, SessionRequests},
    joining::{Holder, NameAction, NameState, join},
    lease::{Heartbeat, renew_once},
    limits::Limits,
    presence::SegmentWrite,
    records::is_removal,
    session::{Caller, Shared},
    snapshot::SnapshotPage,
};
