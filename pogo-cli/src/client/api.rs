//! A command's access to the agent's API.

use std::{io, time::Duration};

use pogo::{ChildId, http::Token};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{connection::Connection, options::Target, outcome::ClientError, printing::print};
use crate::text::{printable_json, segment};

/// Polling interval for commands that wait.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The agent connection and output format of a command.
#[derive(Debug)]
pub(crate) struct Client {
    pub(super) agent: Connection,
    pub(super) json: bool,
}

impl Client {
    pub(super) fn of(target: &Target) -> Result<Self, ClientError> {
        let (address, linked_token) = pogo_http::split_link(&target.http);
        let token = linked_token.or(Token::find(target.http_token_file.as_deref())?);
        let agent = Connection::new(address, token).or_local_token();
        #[cfg(feature = "tls")]
        let agent = agent.with_ca(target.http_ca.as_deref())?;
        Ok(Self { agent, json: target.json })
    }

    /// Creates a client after validating all `ids`, so that an invalid id changes no child.
    pub(super) fn about(ids: &[String], target: &Target) -> Result<Self, ClientError> {
        let client = Self::of(target)?;
        ids.iter().try_for_each(|id| path_of(id).map(drop))?;
        Ok(client)
    }

    /// Enables connection retries, for an agent that is still starting.
    pub(super) fn wait_for_startup(self) -> Self {
        Self { agent: self.agent.wait_for_startup(), ..self }
    }

    /// Prints a response as JSON with `--json`, and as human-readable text otherwise.
    pub(super) fn show<T: Serialize>(
        &self,
        response: &T,
        render: impl FnOnce(&T) -> String,
    ) -> Result<(), ClientError> {
        let text = if self.json {
            printable_json(&serde_json::to_string(response).map_err(io::Error::from)?) + "\n"
        } else {
            render(response)
        };
        print(&text)?;
        Ok(())
    }
}

/// Returns the URL path of a child. Validates the id first, because an empty id would address a
/// different route.
pub(super) fn path_of(id: &str) -> Result<String, ClientError> {
    let id = ChildId::new(id)?;
    Ok(format!("/v1/children/{}", segment(id.as_str())))
}

/// Waits between polls. In a large cluster, polling then takes at most a third of the time.
pub(super) async fn pause_after(polled: Instant) {
    sleep(2 * polled.elapsed().max(POLL_INTERVAL)).await;
}
