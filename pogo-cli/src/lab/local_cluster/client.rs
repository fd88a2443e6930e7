//! HTTP client for the agents that the demo and benchmarks start.

use std::{net::SocketAddr, sync::LazyLock};

use hyper::Method;
use pogo::{ChildSpec, cluster::MemberView, http::Token};
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    client::{ClientError, Connection},
    text::segment,
};

/// The token of all agents that this process starts. The demo prints it, so it must not be the user's local token.
/// Without a source of randomness there is none, and no agent can start either.
pub(super) static TOKEN: LazyLock<Option<Token>> = LazyLock::new(|| Token::generate().ok());

/// Returns a link that opens the dashboard of the agent at `address`.
pub(crate) fn dashboard_link(address: SocketAddr) -> Option<String> {
    TOKEN.as_ref().map(|token| token.dashboard_link(&format!("http://{address}")))
}

/// A client for one agent's HTTP API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Client {
    address: SocketAddr,
}

/// The response of `/v1/count`.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub(crate) struct Count {
    /// Total number of children.
    pub children: usize,
    /// Number of running children.
    pub running: usize,
    /// Time that the agent took to list the children, in milliseconds.
    pub list_ms: f64,
    /// When the listing finished, in nanoseconds on the machine's monotonic clock.
    pub at_ns: u64,
}

/// The result for one spec in a batch request.
#[derive(Debug, Deserialize)]
struct Outcome {
    error: Option<String>,
    code: Option<String>,
}

impl Client {
    /// Creates a client for the agent at `address`.
    pub(crate) const fn new(address: SocketAddr) -> Self {
        Self { address }
    }

    /// Returns the agent's HTTP address.
    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Fetches the agent's member list.
    ///
    /// # Errors
    /// Returns [`ClientError`] if the request fails.
    pub(crate) async fn members(&self) -> Result<Vec<MemberView>, ClientError> {
        self.connection().request(Method::GET, "/v1/members", None).await
    }

    /// Uncordons a member whose name needs no percent-encoding.
    pub(crate) async fn uncordon(&self, member: &str) -> Result<(), ClientError> {
        let path = format!("/v1/members/{member}/uncordon");
        let _: serde::de::IgnoredAny = self.connection().request(Method::POST, &path, None).await?;
        Ok(())
    }

    /// Starts children in one all-or-nothing request.
    ///
    /// # Errors
    /// Fails if the request fails or any spec is refused.
    pub(crate) async fn start_children(&self, specs: &[ChildSpec]) -> Result<(), ClientError> {
        let specs: Vec<_> = specs.iter().map(ChildSpec::without_defaults).collect();
        let body = serde_json::to_vec(&specs).map_err(std::io::Error::from)?;
        let path = "/v1/children?all_or_nothing=true";
        let outcomes: Vec<Outcome> = self.connection().request_batch(path, body.into()).await?;
        match outcomes.into_iter().find_map(|it| it.error.zip(it.code)) {
            Some((error, code)) => Err(ClientError::Refused { error, code }),
            None => Ok(()),
        }
    }

    /// Fetches the number of children that the agent lists.
    ///
    /// # Errors
    /// Returns [`ClientError`] if the request fails.
    pub(crate) async fn count(&self) -> Result<Count, ClientError> {
        self.connection().request(Method::GET, "/v1/count", None).await
    }

    /// Fetches the agent's metrics in Prometheus text format.
    ///
    /// # Errors
    /// Returns [`ClientError`] if the request fails.
    pub(crate) async fn metrics(&self) -> Result<String, ClientError> {
        self.connection().text("/metrics").await
    }

    /// Calls a child with the request `null`.
    pub(crate) async fn call<T: DeserializeOwned>(self, id: &str) -> Result<T, ClientError> {
        #[derive(Deserialize)]
        struct Response<T> {
            reply: T,
        }
        let path = format!("/v1/children/{}/call", segment(id));
        let response: Response<T> =
            self.connection().request(Method::POST, &path, Some("null".into())).await?;
        Ok(response.reply)
    }

    fn connection(self) -> Connection {
        Connection::new(&self.address.to_string(), TOKEN.clone())
    }
}
