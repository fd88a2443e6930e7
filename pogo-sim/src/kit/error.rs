//! The error type of the test kit.

use std::{io, time::Duration};

use pogo_core::{
    id::{ChildId, IdError, MemberName},
    spec::SpecError,
    time::Timestamp,
};
use pogo_runtime::{CallError, StartError};

use crate::invariant::Violation;

/// An error from an operation on a simulated cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KitError {
    /// An invariant was violated, because of a bug in Pogo or in a child.
    #[error("at {at:?}: {violation}")]
    Broken {
        /// The virtual time of the violation.
        at: Timestamp,
        /// The violated invariant and its details.
        violation: Violation,
    },
    /// A permanent child is not running, because it keeps failing or no member may run it.
    #[error("child {0} is not running: it keeps failing or no member may run it; check `last_end`")]
    NotRunning(ChildId),
    /// A request was refused; nothing was changed.
    #[error("request refused: {0}")]
    Refused(String),
    /// A request timed out.
    #[error("no answer within {0:?} of virtual time")]
    NoAnswer(Duration),
    /// The member's process is not running.
    #[error("member {0} is down: start it with `boot` or use another member")]
    Down(MemberName),
    /// A call to a child failed.
    #[error("the call to the child failed")]
    Call(#[from] CallError),
    /// A member name or child ID is invalid.
    #[error(transparent)]
    Name(#[from] IdError),
    /// A child spec exceeds a limit.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The tokio runtime could not be created.
    #[error("cannot create the tokio runtime for the children")]
    Runtime(#[source] io::Error),
    /// A list of a fault test is invalid.
    #[error(transparent)]
    List(Box<StartError>),
}

impl KitError {
    pub(super) const fn broken(at: Timestamp, violation: Violation) -> Self {
        Self::Broken { at, violation }
    }
}
