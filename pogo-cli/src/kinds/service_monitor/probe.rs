//! Probes a service with a TCP connection or an HTTP request.
//!
//! Every probe opens a new connection, because a reused one would not show whether the service
//! still accepts connections. A failure is part of the probe's result.
//!
//! Closing a socket with unread data resets the connection, which servers log as an error. A
//! background task therefore reads the rest of the response, so that it cannot delay the result.

use std::{io, time::Duration};

use http_body_util::{BodyExt as _, Limited};
use hyper::{
    Request, StatusCode, Uri,
    header::{HOST, USER_AGENT},
};
use pogo_http::client::{Body, HttpClient};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink},
    net::TcpStream,
    time::{Instant, timeout},
};

use super::service::{Service, Target};

/// How much of a response is read before the connection is closed anyway, in bytes.
const DRAIN_BYTES: u32 = 1024 * 1024;
/// The bounds of the time allowed for that. It follows the interval, so that few connections linger.
const MIN_DRAIN_TIME: Duration = Duration::from_millis(250);
const MAX_DRAIN_TIME: Duration = Duration::from_secs(1);

/// The result of one probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    /// Duration of the probe.
    pub latency: Duration,
    /// Success, or the reason why the probe failed.
    pub outcome: Result<(), ProbeError>,
}

/// The reason why a probe failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ProbeError {
    /// The connection was refused.
    #[error("refused")]
    Refused,
    /// The probe timed out.
    #[error("no answer in time")]
    TimedOut,
    /// The response had this unexpected HTTP status.
    #[error("status {0}")]
    Status(u16),
    /// The connection could not be established, or broke before the response arrived.
    #[error("{0}")]
    Broken(String),
}

/// Probes `service` once, for no longer than its time-out.
///
/// # Cancel safety
/// Dropping the future closes the connection.
pub async fn probe(service: &Service) -> Probe {
    let begun = Instant::now();
    let outcome = match timeout(service.probe_timeout(), check(service)).await {
        Ok(outcome) => outcome,
        Err(_) => Err(ProbeError::TimedOut),
    };
    Probe { latency: begun.elapsed(), outcome }
}

async fn check(service: &Service) -> Result<(), ProbeError> {
    let drain_time = service.probe_interval().clamp(MIN_DRAIN_TIME, MAX_DRAIN_TIME);
    match service.target() {
        Target::Tcp(address) => {
            let mut stream = TcpStream::connect(address).await.map_err(trouble)?;
            // Servers such as SSH and SMTP send a greeting.
            tokio::spawn(timeout(drain_time, async move {
                stream.shutdown().await?;
                copy(&mut stream.take(DRAIN_BYTES.into()), &mut sink()).await
            }));
            Ok(())
        }
        Target::Http { url, expect_status } => {
            let status = get(url, drain_time).await?;
            let is_good = expect_status.map_or(status.is_success(), |expected| status == expected);
            if is_good { Ok(()) } else { Err(ProbeError::Status(status.as_u16())) }
        }
    }
}

async fn get(url: &Uri, drain_time: Duration) -> Result<StatusCode, ProbeError> {
    let host = url.host().unwrap_or_default();
    let authority = url.authority().map_or(host, |authority| authority.as_str());
    let address = if url.port().is_some() { authority.to_owned() } else { format!("{host}:80") };
    let stream = TcpStream::connect(address).await.map_err(trouble)?;
    let mut client = HttpClient::new(stream).await.map_err(broken)?;
    // Unlike `path_and_query`, `path` supplies the slash that `http://host?query` lacks.
    let path =
        url.query().map_or_else(|| url.path().to_owned(), |it| format!("{}?{it}", url.path()));
    let request = Request::get(path)
        .header(HOST, authority)
        .header(USER_AGENT, "pogo")
        .body(Body::empty())
        .map_err(broken)?;
    let (head, body) = client.send(request).await.map_err(broken)?.into_parts();
    tokio::spawn(timeout(drain_time, async move {
        let mut body = Limited::new(body, DRAIN_BYTES as usize);
        while let Some(Ok(_)) = body.frame().await {}
        drop(client);
    }));
    Ok(head.status)
}

fn trouble(error: io::Error) -> ProbeError {
    if error.kind() == io::ErrorKind::ConnectionRefused {
        ProbeError::Refused
    } else {
        broken(error)
    }
}

/// Converts an error to a probe failure using its root cause. The outer errors only name the step
/// that failed.
fn broken(error: impl std::error::Error + 'static) -> ProbeError {
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    ProbeError::Broken(cause.to_string())
}
