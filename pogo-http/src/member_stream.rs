//! The first two bytes of a stream between members, which select the service.
//!
//! For logs, they are the length of the request. No log request is shorter than three bytes, so the
//! values 0 to 2 select other services.

use std::io;

use pogo_core::membership::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The service that the opener of a stream requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    /// See [`preflight`](crate::routes::preflight).
    Preflight,
    /// See [`handover`](crate::output::handover).
    OutputHandover,
    /// See [`kinds`](crate::kinds).
    Kinds,
    /// See [`member_logs`](crate::output::member_logs). A request of `length` bytes follows.
    Logs { length: u16 },
}

impl Service {
    pub(super) async fn read(stream: &mut Stream) -> io::Result<Self> {
        Ok(match stream.read_u16().await? {
            0 => Self::Preflight,
            1 => Self::OutputHandover,
            2 => Self::Kinds,
            length => Self::Logs { length },
        })
    }

    /// Writes the selector, without flushing the stream.
    pub(super) async fn write(self, stream: &mut Stream) -> io::Result<()> {
        let value = match self {
            Self::Preflight => 0,
            Self::OutputHandover => 1,
            Self::Kinds => 2,
            Self::Logs { length } => length,
        };
        stream.write_u16(value).await
    }
}
