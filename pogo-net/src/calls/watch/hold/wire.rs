//! The messages of a hold stream. Numbers are little-endian.
//!
//! ```text
//! hello    length (2 bytes)    the member's and the guardian's session, and the member's ttl, in postcard
//! ping     counter (8 bytes)   wait in nanoseconds (8 bytes)
//! answer   one byte: 0, or the reason why the guardian would not expel the member
//! ```
//!
//! The guardian answers the hello and each ping, in order.

use std::{io, time::Duration};

use pogo_backend::{
    guardian::Ping,
    store::{decode, encode},
};
use pogo_core::id::MemberId;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::Obstacle;

/// The obstacles that a guardian reports. Any other answer but 0 means that it does not know the member's session.
const ANSWERS: [(u8, Obstacle); 3] =
    [(1, Obstacle::StoreError), (2, Obstacle::QuorumChildren), (4, Obstacle::NoCounters)];

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) member: MemberId,
    pub(super) guardian: MemberId,
    /// The member's lease period, for which its guardian pauses after a store error.
    pub(super) ttl: Duration,
}

pub(super) async fn send_hello(
    stream: &mut (impl AsyncWrite + Unpin),
    hello: &Hello,
) -> io::Result<()> {
    let body = encode(hello);
    let length = u16::try_from(body.len()).map_err(io::Error::other)?;
    send(stream, &[length.to_le_bytes().as_slice(), &body].concat()).await
}

pub(super) async fn read_hello(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Hello> {
    let mut body = vec![0; stream.read_u16_le().await?.into()];
    stream.read_exact(&mut body).await?;
    decode(b"hello of a hold stream", &body).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

pub(super) async fn send_ping(
    stream: &mut (impl AsyncWrite + Unpin),
    ping: Ping,
) -> io::Result<()> {
    let wait = u64::try_from(ping.wait.as_nanos()).unwrap_or(u64::MAX);
    send(stream, [ping.counter.to_le_bytes(), wait.to_le_bytes()].as_flattened()).await
}

pub(super) async fn read_ping(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Ping> {
    let counter = stream.read_u64_le().await?;
    Ok(Ping { counter, wait: Duration::from_nanos(stream.read_u64_le().await?) })
}

pub(super) async fn send_answer(
    stream: &mut (impl AsyncWrite + Unpin),
    obstacle: Option<Obstacle>,
) -> io::Result<()> {
    let code = |obstacle| {
        let known = ANSWERS.into_iter().find(|(_, known)| *known == obstacle);
        known.map_or(u8::MAX, |(code, _)| code)
    };
    send(stream, &[obstacle.map_or(0, code)]).await
}

/// # Cancel safety
/// This function is cancel safe.
pub(super) async fn read_answer(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<Obstacle>> {
    let answer = stream.read_u8().await?;
    let known = ANSWERS.into_iter().find(|(code, _)| *code == answer);
    Ok((answer != 0).then(|| known.map_or(Obstacle::Unreachable, |(_, obstacle)| obstacle)))
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}
