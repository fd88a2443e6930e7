//! HTTP client for the agent API. Each request opens a new connection.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream::BoxStream};
use http_body_util::BodyExt;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, USER_AGENT},
};
use pogo::http::Token;
use pogo_http::client::{Body, HttpClient};
use pogo_net::{local_user::UserCheck, private_address::is_private};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::outcome::ClientError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a newly started agent to accept connections.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for an agent to join. A restarted member that finds no peer serves alone after 15 s.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Default response timeout. It is longer than the agent's own request timeouts.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The address and credentials of an agent's HTTP API.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    address: String,
    /// The path under which an application has mounted the API. Empty for an agent.
    prefix: String,
    scheme: Scheme,
    #[cfg(feature = "tls")]
    trust: Option<Arc<rustls::ClientConfig>>,
    /// The token that the user has given.
    token: Option<Token>,
    /// Whether to send the user's local token if `token` is not set.
    uses_local_token: bool,
    /// The media type of request bodies.
    content_type: &'static str,
    /// How long to retry if the connection is refused.
    startup_timeout: Duration,
}

/// The scheme that the user has written before the address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scheme {
    /// Plain HTTP, which carries a token only to a private address.
    Unspecified,
    Http,
    Https,
}

/// A binary request body that is read while it is sent.
pub(crate) struct Upload {
    pub(crate) chunks: BoxStream<'static, io::Result<Bytes>>,
    pub(crate) length: u64,
}

/// A TCP or TLS stream.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// The JSON body of an error response.
#[derive(Debug, Deserialize)]
struct Refusal {
    error: String,
    code: String,
}

impl Connection {
    /// Creates a client for the agent at `address`, which is `host:port` or a URL.
    pub(crate) fn new(address: &str, token: Option<Token>) -> Self {
        let (scheme, address) = match address.split_once("://") {
            Some(("https", address)) => (Scheme::Https, address),
            Some((_, address)) => (Scheme::Http, address),
            None => (Scheme::Unspecified, address),
        };
        let (address, prefix) = address.split_at(address.find('/').unwrap_or(address.len()));
        Self {
            address: address.to_owned(),
            prefix: prefix.trim_end_matches('/').to_owned(),
            scheme,
            #[cfg(feature = "tls")]
            trust: None,
            token,
            uses_local_token: false,
            content_type: "application/json",
            startup_timeout: Duration::ZERO,
        }
    }

    /// Trusts the CA certificates in the given PEM file.
    #[cfg(feature = "tls")]
    pub(super) fn with_ca(self, authority: Option<&std::path::Path>) -> Result<Self, ClientError> {
        let trust = authority.map(pogo_http::client_settings).transpose()?;
        Ok(Self { trust, ..self })
    }

    /// Sends the user's local token to their own members on this machine, unless another token was given.
    pub(super) fn or_local_token(self) -> Self {
        Self { uses_local_token: self.token.is_none(), ..self }
    }

    /// Returns a link that opens the dashboard with this connection's token.
    pub(super) async fn dashboard_link(&self) -> Result<String, ClientError> {
        let scheme = if self.scheme == Scheme::Https { "https" } else { "http" };
        let url = format!("{scheme}://{}{}", self.address, self.prefix);

        let token = self.token_for(&self.connect().await?)?;
        Ok(token.map(|token| token.dashboard_link(&url)).unwrap_or(url))
    }

    /// Returns the token to send to the other end of `stream`. Fails if it could cross the internet in plain text by accident.
    fn token_for(&self, stream: &TcpStream) -> Result<Option<Token>, ClientError> {
        let peer = stream
            .peer_addr()
            .map_err(|source| ClientError::Unreachable { address: self.address.clone(), source })?;
        let ip = peer.ip().to_canonical();

        if self.uses_local_token && is_own_process(stream, ip)? {
            // A member of this user has failed in the same way, and its response gives the remedy.
            return Ok(Token::local().ok());
        }

        if self.token.is_some() && self.scheme == Scheme::Unspecified && !is_private(ip) {
            let target = format!("{}{}", self.address, self.prefix);
            return Err(ClientError::PlainText { target, ip });
        }
        Ok(self.token.clone())
    }

    /// Enables connection retries, for an agent that is still starting.
    pub(crate) fn wait_for_startup(self) -> Self {
        Self { startup_timeout: STARTUP_TIMEOUT, ..self }
    }

    /// Sends a request with the default timeout and decodes the JSON response.
    pub(crate) async fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<Bytes>,
    ) -> Result<T, ClientError> {
        self.request_within(RESPONSE_TIMEOUT, method, path, body)
            .await
            .map(|(_, response)| response)
    }

    /// Sends a request with the timeout `within`. Returns the status and the decoded JSON response.
    pub(crate) async fn request_within<T: DeserializeOwned>(
        &self,
        within: Duration,
        method: Method,
        path: &str,
        body: Option<Bytes>,
    ) -> Result<(StatusCode, T), ClientError> {
        let (status, body) = self.exchange(within, method, path, body).await?;
        if !status.is_success() {
            return Err(self.refusal(status, &body));
        }
        self.read(&body).map(|response| (status, response))
    }

    /// Posts a batch and returns one result per item. An array response is decoded even if the HTTP
    /// status is an error.
    pub(crate) async fn request_batch<T: DeserializeOwned>(
        &self,
        path: &str,
        body: Bytes,
    ) -> Result<Vec<T>, ClientError> {
        let (status, body) =
            self.exchange(RESPONSE_TIMEOUT, Method::POST, path, Some(body)).await?;
        if !status.is_success() && !body.starts_with(b"[") {
            return Err(self.refusal(status, &body));
        }
        self.read(&body)
    }

    /// Sends a GET request and returns the body as a string.
    pub(crate) async fn text(&self, path: &str) -> Result<String, ClientError> {
        let (status, body) = self.exchange(RESPONSE_TIMEOUT, Method::GET, path, None).await?;
        if !status.is_success() {
            return Err(self.refusal(status, &body));
        }
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Sends a GET request and returns the streaming body.
    pub(crate) async fn open(&self, path: &str) -> Result<Incoming, ClientError> {
        self.open_within(RESPONSE_TIMEOUT, path, None).await
    }

    /// Returns the streaming body of a GET request, or of a POST request if there is an `upload`. The timeout
    /// restarts whenever a part of the upload has been sent.
    pub(crate) async fn open_within(
        &self,
        within: Duration,
        path: &str,
        upload: Option<Upload>,
    ) -> Result<Incoming, ClientError> {
        let method = if upload.is_some() { Method::POST } else { Method::GET };
        let binary = Self { content_type: "application/octet-stream", ..self.clone() };
        let progress = Arc::new(Notify::new());
        let body = upload.map(|Upload { chunks, length }| {
            let progress = Arc::clone(&progress);
            (Body::from_stream(chunks.inspect(move |_| progress.notify_one())), length)
        });

        let stalled = async { while timeout(within, progress.notified()).await.is_ok() {} };
        let response = tokio::select! {
            response = binary.send(method, path, body) => response?,
            () = stalled => return Err(self.timeout_error(within)),
        };

        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let body = response.into_body().collect().await.map_err(|error| self.broken(&error))?;
        Err(self.refusal(status, &body.to_bytes()))
    }

    async fn exchange(
        &self,
        within: Duration,
        method: Method,
        path: &str,
        body: Option<Bytes>,
    ) -> Result<(StatusCode, Bytes), ClientError> {
        let joined_by = Instant::now() + JOIN_TIMEOUT;
        let exchange = async {
            loop {
                let sized =
                    body.as_ref().map(|bytes| (Body::from(bytes.clone()), bytes.len() as u64));
                let response = self.send(method.clone(), path, sized).await?;
                let status = response.status();
                let body = response.into_body().collect().await;
                let body = body.map_err(|error| self.broken(&error))?.to_bytes();

                // Retrying is safe: an agent that has not joined yet has not applied the request.
                let joins = status == StatusCode::SERVICE_UNAVAILABLE && is_not_ready(&body);
                if !joins || Instant::now() >= joined_by {
                    return Ok((status, body));
                }
                sleep(RETRY_INTERVAL).await;
            }
        };
        timeout(within, exchange).await.map_err(|_elapsed| self.timeout_error(within))?
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<(Body, u64)>,
    ) -> Result<Response<Incoming>, ClientError> {
        let stream = self.connect().await?;
        let token = self.token_for(&stream)?;
        let stream = self.encrypt(stream).await?;
        let client = HttpClient::new(stream).await.map_err(|error| self.broken(&error))?;

        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.prefix))
            .header(HOST, &self.address)
            .header(USER_AGENT, concat!("pogo/", env!("CARGO_PKG_VERSION")))
            .header(ACCEPT, "*/*");
        if let Some((_, length)) = &body {
            request =
                request.header(CONTENT_TYPE, self.content_type).header(CONTENT_LENGTH, *length);
        }
        if let Some(token) = token.as_ref().and_then(Token::to_header) {
            request = request.header(AUTHORIZATION, token);
        }
        let request = request
            .body(body.map_or_else(Body::empty, |(body, _)| body))
            .map_err(|_error| ClientError::Address { address: self.address.clone() })?;

        client.send_last(request).await.map_err(|error| self.broken(&error))
    }

    /// Performs the TLS handshake for HTTPS. Returns the stream unchanged for plain HTTP.
    #[cfg_attr(not(feature = "tls"), expect(clippy::unused_async, reason = "only TLS awaits"))]
    async fn encrypt(&self, stream: TcpStream) -> Result<Box<dyn Stream>, ClientError> {
        if self.scheme != Scheme::Https {
            return Ok(Box::new(stream));
        }

        #[cfg(feature = "tls")]
        {
            let refuse = |reason| ClientError::Untrusted { address: self.address.clone(), reason };
            let Some(trust) = &self.trust else {
                let reason = "pass the agent's certificate or its CA with --http-ca FILE";
                return Err(refuse(reason.to_owned()));
            };

            let host =
                self.address.rsplit_once(':').map_or(self.address.as_str(), |(host, _)| host);
            let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            let name = rustls::pki_types::ServerName::try_from(host.clone());
            let name = name.map_err(|error| refuse(error.to_string()))?;

            let connector = tokio_rustls::TlsConnector::from(Arc::clone(trust));
            let stream = connector.connect(name, stream).await;
            Ok(Box::new(stream.map_err(|error| refuse(describe_tls_error(&error, &host)))?))
        }
        #[cfg(not(feature = "tls"))]
        {
            drop(stream);
            let reason = "this program was built without HTTPS: build it with --features tls";
            Err(ClientError::Untrusted { address: self.address.clone(), reason: reason.to_owned() })
        }
    }

    async fn connect(&self) -> Result<TcpStream, ClientError> {
        let unreachable = |source: io::Error| {
            if source.kind() == io::ErrorKind::InvalidInput {
                ClientError::Address { address: self.address.clone() }
            } else {
                ClientError::Unreachable { address: self.address.clone(), source }
            }
        };

        let listens_by = Instant::now() + self.startup_timeout;
        let stream = loop {
            let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(&self.address)).await;
            match stream.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
                Err(error)
                    if error.kind() == io::ErrorKind::ConnectionRefused
                        && Instant::now() < listens_by =>
                {
                    sleep(RETRY_INTERVAL).await;
                }
                stream => break stream.map_err(unreachable)?,
            }
        };

        // A failure here only affects latency.
        drop(stream.set_nodelay(true));
        Ok(stream)
    }

    pub(super) fn read<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, ClientError> {
        serde_json::from_slice(body)
            .map_err(|error| ClientError::Strange { address: self.address.clone(), source: error })
    }

    fn refusal(&self, status: StatusCode, body: &[u8]) -> ClientError {
        match serde_json::from_slice(body) {
            Ok(Refusal { code, .. }) if code == "unauthorized" && self.uses_local_token => {
                let error = "a token is needed, and the member did not accept this user's local token: it has its \
                             own token, runs as another user, or has another XDG_STATE_HOME";
                ClientError::Refused { error: error.to_owned(), code }
            }
            Ok(Refusal { error, code }) => ClientError::Refused { error, code },
            Err(source) if status.is_success() => {
                ClientError::Strange { address: self.address.clone(), source }
            }
            Err(_) => {
                let Self { address, prefix, .. } = self;
                let error = format!(
                    "{address}{prefix} returned {status}: is it a Pogo agent? If an application \
                     serves the API under a path, include that path in --http"
                );
                ClientError::Refused { error, code: status.as_str().to_owned() }
            }
        }
    }

    pub(super) fn timeout_error(&self, within: Duration) -> ClientError {
        let source = io::Error::new(io::ErrorKind::TimedOut, format!("timed out after {within:?}"));
        ClientError::Broken { address: self.address.clone(), source }
    }

    pub(super) fn broken(&self, error: &hyper::Error) -> ClientError {
        let source = io::Error::other(error.to_string());
        ClientError::Broken { address: self.address.clone(), source }
    }
}

/// Returns whether a process of this user on this machine is at the other end of `stream`. Another user could listen on
/// a member's port while that member is down, and must not get the local token.
fn is_own_process(stream: &TcpStream, peer: IpAddr) -> io::Result<bool> {
    Ok(peer.is_loopback() && UserCheck::without_key(peer)?.check_tcp(stream).is_ok())
}

/// Converts a TLS handshake error into a message for the user.
#[cfg(feature = "tls")]
fn describe_tls_error(error: &io::Error, host: &str) -> String {
    use rustls::{
        CertificateError as C,
        Error::{InvalidCertificate, InvalidMessage},
    };

    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    if let Some(InvalidMessage(_)) = cause {
        return "the agent does not use HTTPS: use an http:// address".to_owned();
    }

    let Some(InvalidCertificate(fault)) = cause else { return error.to_string() };
    // rustls reports an untrusted, self-signed CA certificate as `Other`.
    if matches!(fault, C::UnknownIssuer | C::Other(_)) {
        "the agent's certificate is not signed by a CA in the --http-ca file".to_owned()
    } else if matches!(fault, C::NotValidForName | C::NotValidForNameContext { .. }) {
        format!("the agent's certificate is not valid for {host}: use a host name that it lists")
    } else if matches!(fault, C::Expired | C::ExpiredContext { .. }) {
        "the agent's certificate has expired".to_owned()
    } else {
        error.to_string()
    }
}

/// Returns whether an error response means that the agent has not joined its cluster yet.
fn is_not_ready(body: &[u8]) -> bool {
    serde_json::from_slice(body).is_ok_and(|Refusal { code, .. }| code == "not_ready")
}
