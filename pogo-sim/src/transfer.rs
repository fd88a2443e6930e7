//! The records that pass between a process and its backend, from which the invariants derive what the process has received.

use bytes::Bytes;
use pogo_core::{
    id::{BootId, ChildId},
    record::Stamp,
};

/// A state record or report that a process sends or receives.
#[derive(Debug)]
pub(crate) struct Transfer {
    pub(crate) process: BootId,
    pub(crate) child: ChildId,
    pub(crate) kind: TransferKind,
}

#[derive(Debug)]
pub(crate) enum TransferKind {
    /// The process asks the backend to store an entry. The write may fail.
    StateSent(StateEntry),
    /// The feed delivers an entry or its summary, or the backend acknowledges the entry.
    StateReceived(StateEntry),
    /// The process learns which entry the backend has, if any. It may be older than one that the process has received.
    StateRead(Option<StateEntry>),
    /// The process publishes an encoded report.
    ReportSent { report: Bytes, is_release: bool },
    /// The feed delivers the encoded report of the process `by`, or its withdrawal.
    ReportReceived { by: BootId, report: Option<Bytes> },
}

/// One version of a child's state record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StateEntry {
    pub(crate) stamp: Stamp,
    /// The number of the state. An empty entry, a summary and an acknowledgement have none.
    pub(crate) state: Option<u64>,
}
