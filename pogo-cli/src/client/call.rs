//! `pogo call`: sends one request to a child and prints the reply.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{
    api::{Client, path_of},
    outcome::{Answered, ClientError},
    printing::print,
};
use crate::text::printable_json;

/// Added to the call timeout, so that the agent can report a timeout before the client gives up.
const MARGIN: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
struct CallResponse {
    reply: Box<RawValue>,
    /// Only the reply of an entity has this field.
    succeeded: Option<bool>,
}

pub(super) async fn request(
    client: &Client,
    id: &str,
    request: String,
    within: Duration,
) -> Result<Answered, ClientError> {
    serde_json::from_str::<&RawValue>(&request).map_err(ClientError::Request)?;

    let path = format!("{}/call?within={}ms", path_of(id)?, within.as_millis());
    let pending = client.agent.request_within(
        within + MARGIN,
        Method::POST,
        &path,
        Some(Bytes::from(request)),
    );
    let (_, response): (_, CallResponse) = pending.await?;

    print(&(printable_json(response.reply.get()) + "\n"))?;
    if response.succeeded == Some(false) {
        let error = format!("{id:?} has not confirmed the request; its reply gives the cause");
        return Err(ClientError::Refused { error, code: "refused".to_owned() });
    }
    Ok(Answered::Done)
}
