//! Persists shared records so that they survive a restart of the whole cluster.
//!
//! The engine keeps all records in memory and reads the disk only at startup. Changes are appended
//! to a log (`frames`) in the data directory (`directory`). A dedicated thread (`writer`) does the
//! I/O, because a disk can be slow or hang. Only write acknowledgements wait for the fsync
//! (`persister`). If the disk fails, they stop waiting, and the log is rewritten once it recovers.
//! The same thread saves the addresses of the peers (`peers_file`). A periodic rewrite erases the
//! records that have been replaced or deleted (`erasure`).

mod directory;
pub(crate) mod disk_id;
mod erasure;
mod frames;
mod peers_file;
mod persister;
#[cfg(test)]
mod tests;
mod writer;

pub use self::frames::{Extent, decode, encode, read};
pub(crate) use self::{
    directory::DataDirError,
    persister::{PersistOutcome, Persister, Restored},
};
