//! The protocol between a test and a member process. Each line of stdin and stdout is one JSON value.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// The address of the HTTP API in the network namespace of each member.
pub(crate) const API_ADDRESS: &str = "127.0.0.1:7900";

/// A line of the member's stdin. The member runs its requests concurrently.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Input<T> {
    pub(crate) id: usize,
    pub(crate) request: T,
}

/// A line of the member's stdout.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Output<T> {
    /// The member accepts requests.
    Started,
    /// The member has joined a cluster.
    Ready,
    Response(Response<T>),
}

/// The outcome of a request. The member takes both times, so they exclude any wait in a pipe.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Response<T> {
    pub(crate) id: usize,
    pub(crate) began: Duration,
    pub(crate) ended: Duration,
    pub(crate) outcome: T,
}

/// Reads the monotonic clock, which all processes of a machine share.
pub(crate) fn now() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}
