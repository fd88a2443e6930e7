//! Carries log requests over the backend's connections between members. Unlike the HTTP
//! [proxy](crate::output::proxy), this works behind NAT and needs no reachable HTTP port.
//!
//! ```text
//! request    length (u16)        JSON
//! response   HTTP status (u16)   body, until the end of the stream
//! ```
//!
//! The requester acknowledges each part of the body with one byte. The serving member thereby
//! notices a requester that has failed or whose key was removed. No bearer token is sent, because
//! the backend has authenticated both members.

use std::{io, time::Duration};

use axum::{
    body::{Body, to_bytes},
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use pogo_core::{
    id::{ChildId, MemberName},
    membership::Stream,
};
use pogo_runtime::{Supervisor, internal};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::{mpsc, watch},
    task::JoinSet,
    time::timeout,
};

use super::{handover, logs};
use crate::{Interface, kinds, limits, member_stream::Service, routes::preflight, server::closed};

/// Timeout for connecting to a member and receiving the status.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// Either side closes a stream on which it receives nothing for this long.
const IDLE_TIMEOUT: Duration = logs::KEEP_ALIVE.saturating_mul(3);
/// Maximum number of requests served at once. It leaves capacity for requests that do not follow.
const MAX_REQUESTS: usize = limits::EVENT_STREAMS + 64;
/// Maximum size of a JSON response. It fits a child's whole output even if every byte is escaped.
pub(crate) const MAX_JSON_BYTES: usize = 4 * 1024 * 1024;
/// Maximum size of one read, in bytes.
const READ_BYTES: usize = 16 * 1024;

/// A request for a child's output. This is part of the wire format: new fields need defaults.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LogRequest {
    pub(crate) child: ChildId,
    pub(crate) lines: usize,
    pub(crate) follow: bool,
}

/// Sends `request` to `member` and returns its response.
pub(crate) async fn fetch(
    supervisor: &Supervisor<()>,
    member: &MemberName,
    request: &LogRequest,
) -> io::Result<Response> {
    let (status, stream) = timeout(RESPONSE_TIMEOUT, send(supervisor, member, request)).await??;
    let body = Body::from_stream(stream::try_unfold(stream, read_part));
    if request.follow && status.is_success() {
        return Ok((status, logs::STREAM_HEADERS, body).into_response());
    }
    let json = to_bytes(body, MAX_JSON_BYTES).await.map_err(io::Error::other)?;
    // The stream also ends if the member exits, so check that the body is complete.
    serde_json::from_slice::<IgnoredAny>(&json)?;
    Ok((status, [(CONTENT_TYPE, "application/json")], json).into_response())
}

async fn send(
    supervisor: &Supervisor<()>,
    member: &MemberName,
    request: &LogRequest,
) -> io::Result<(StatusCode, Stream)> {
    let json = serde_json::to_vec(request)?;
    let length = u16::try_from(json.len()).map_err(io::Error::other)?;
    let mut stream = internal::open_raw_stream(supervisor, member).await?;
    let closed =
        |_error: io::Error| io::Error::other("it closed the stream, so it may have no HTTP API");
    Service::Logs { length }.write(&mut stream).await.map_err(closed)?;
    write(&mut stream, &json).await.map_err(closed)?;
    let status = stream.read_u16().await.map_err(closed)?;
    Ok((StatusCode::from_u16(status).map_err(io::Error::other)?, stream))
}

async fn read_part(mut stream: Stream) -> io::Result<Option<(Bytes, Stream)>> {
    let mut part = BytesMut::with_capacity(READ_BYTES);
    if timeout(IDLE_TIMEOUT, stream.read_buf(&mut part)).await?? == 0 {
        return Ok(None);
    }
    // The next read reports a broken stream.
    drop(write(&mut stream, &[0]).await);
    Ok(Some((part.freeze(), stream)))
}

/// Answers the requests of other members until the server closes.
pub(crate) async fn serve(
    api: Interface,
    mut streams: mpsc::Receiver<Stream>,
    mut closing: watch::Receiver<bool>,
) {
    let mut requests = JoinSet::new();
    loop {
        tokio::select! {
            Some(stream) = streams.recv(), if requests.len() < MAX_REQUESTS => {
                requests.spawn(respond(api.clone(), stream));
            }
            // A failed request closes its stream, which the requester reports.
            Some(_) = requests.join_next() => {}
            () = closed(&mut closing) => return,
        }
    }
}

async fn respond(api: Interface, mut stream: Stream) -> io::Result<()> {
    let length = match timeout(IDLE_TIMEOUT, Service::read(&mut stream)).await?? {
        Service::Preflight => return preflight::respond(&api, stream).await,
        Service::OutputHandover => return handover::accept(api.output(), stream).await,
        Service::Kinds => return kinds::respond(&api, stream).await,
        Service::Logs { length } => length,
    };
    let mut json = vec![0; usize::from(length)];
    timeout(IDLE_TIMEOUT, stream.read_exact(&mut json)).await??;
    let request: LogRequest = serde_json::from_slice(&json)?;
    let response = logs::local(&api, &request).await.into_response();
    let (reader, writer) = tokio::io::split(stream);
    // After a complete response, wait for the requester to close. Closing a socket with unread
    // acknowledgements would reset the connection and could discard the end of the body.
    tokio::select! {
        Err(error) = write_response(writer, response) => Err(error),
        ended = read_acknowledgements(reader) => ended,
    }
}

async fn write_response(mut writer: impl AsyncWrite + Unpin, response: Response) -> io::Result<()> {
    let status = response.status().as_u16().to_be_bytes();
    let mut parts = response.into_body().into_data_stream();
    write(&mut writer, &status).await?;
    while let Some(part) = parts.next().await {
        write(&mut writer, &part.map_err(io::Error::other)?).await?;
    }
    writer.shutdown().await
}

async fn read_acknowledgements(mut reader: impl AsyncRead + Unpin) -> io::Result<()> {
    while timeout(IDLE_TIMEOUT, reader.read(&mut [0; 64])).await?? > 0 {}
    Ok(())
}

async fn write(writer: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}
