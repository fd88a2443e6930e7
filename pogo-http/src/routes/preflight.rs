//! Handler for `/v1/check`, which finds the specs that no live member can run.
//!
//! Only a member itself knows its files and users, so the handler queries the eligible members in
//! turn until one accepts the spec. Queries share the streams of [`member_logs`](crate::output::member_logs):
//!
//! ```text
//! request    0 (u16)   length (u32)   JSON array of specs
//! response             length (u32)   JSON array with a reason or null for each spec
//! ```

use std::{io, sync::Arc, time::Duration};

use axum::{Json, body::Body, extract::State, http::HeaderMap};
use pogo_core::{
    id::{ChildId, MemberName},
    membership::Stream,
    node::MemberView,
    spec::ChildSpec,
};
use pogo_runtime::{Supervisor, internal};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::spawn_blocking,
    time::timeout,
};

use super::{batch, extract::read_body};
use crate::{Interface, error::ApiError, limits, member_stream::Service};

/// Timeout for one member's response.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a message. Specs grow when their defaults are filled in.
const MAX_MESSAGE_BYTES: u32 = 64 * 1024 * 1024;

/// For each spec, the reason why a member cannot run it.
type Rejections = Vec<Option<String>>;

/// A spec that no live member can run.
#[derive(Debug, Serialize)]
pub(crate) struct Unrunnable {
    id: ChildId,
    reason: String,
}

/// A spec that no member has accepted yet.
struct Unaccepted {
    spec: Arc<ChildSpec>,
    candidates: Vec<MemberName>,
    reason: Option<String>,
}

pub(crate) async fn check(
    State(api): State<Interface>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Vec<Unrunnable>>, ApiError> {
    let supervisor = api.supervisor()?;
    let body = read_body(&headers, body, limits::BODY_BYTES).await?;
    // The routes that start children report invalid specs.
    let valid = batch::split(&body)?.into_iter().filter_map(|spec| batch::read(spec).ok());
    let specs: Vec<_> = valid.map(|(spec, _)| Arc::new(spec)).collect();
    let matching = internal::eligible_members(supervisor, &specs).await?;
    let mut open = Vec::with_capacity(specs.len());
    for (spec, matching) in specs.into_iter().zip(matching) {
        let reason = matching.as_ref().err().map(ToString::to_string);
        open.push(Unaccepted { spec, candidates: matching.unwrap_or_default(), reason });
    }
    let mut members = supervisor.members().await?;
    members.sort_by_key(|member| !member.is_me);
    for member in &members {
        remove_accepted(supervisor, member, &mut open).await;
    }
    let unrunnable =
        |it: Unaccepted| Some(Unrunnable { id: it.spec.id.clone(), reason: it.reason? });
    Ok(Json(open.into_iter().filter_map(unrunnable).collect()))
}

/// Removes the specs that `member` can run. A member that does not respond is assumed to accept
/// them, because it may have no HTTP API.
async fn remove_accepted(
    supervisor: &Supervisor<()>,
    member: &MemberView,
    open: &mut Vec<Unaccepted>,
) {
    let name = &member.id.name;
    let matching = open.iter().filter(|it| it.candidates.contains(name));
    let specs: Vec<_> = matching.map(|it| Arc::clone(&it.spec)).collect();
    if specs.is_empty() {
        return;
    }
    let response = timeout(QUERY_TIMEOUT, query(supervisor, member, specs)).await;
    let mut rejections = response.ok().and_then(Result::ok).unwrap_or_default().into_iter();
    open.retain_mut(|it| {
        if !it.candidates.contains(name) {
            return true;
        }
        let Some(reason) = rejections.next().flatten() else { return false };
        it.reason
            .get_or_insert_with(|| format!("no live member accepts it; {name} reports: {reason}"));
        true
    });
}

async fn query(
    supervisor: &Supervisor<()>,
    member: &MemberView,
    specs: Vec<Arc<ChildSpec>>,
) -> io::Result<Rejections> {
    if member.is_me {
        return check_locally(supervisor.clone(), specs).await;
    }
    let mut stream = internal::open_raw_stream(supervisor, &member.id.name).await?;
    Service::Preflight.write(&mut stream).await?;
    send(&mut stream, serde_json::to_vec(&specs)?).await?;
    receive(&mut stream).await
}

/// Answers a query whose [`Service`] has been read.
pub(crate) async fn respond(api: &Interface, mut stream: Stream) -> io::Result<()> {
    let supervisor = api.supervisor().map_err(|it| io::Error::other(it.error))?;
    let exchange = async {
        let specs = receive(&mut stream).await?;
        let rejections = check_locally(supervisor.clone(), specs).await?;
        send(&mut stream, serde_json::to_vec(&rejections)?).await?;
        stream.shutdown().await
    };
    timeout(QUERY_TIMEOUT, exchange).await?
}

async fn check_locally(
    supervisor: Supervisor<()>,
    specs: Vec<Arc<ChildSpec>>,
) -> io::Result<Rejections> {
    let check =
        move || specs.iter().map(|spec| internal::accepts(&supervisor, spec).err()).collect();
    spawn_blocking(check).await.map_err(io::Error::other)
}

/// Sends JSON with a length prefix.
pub(crate) async fn send(stream: &mut Stream, json: Vec<u8>) -> io::Result<()> {
    stream.write_u32(u32::try_from(json.len()).map_err(io::Error::other)?).await?;
    stream.write_all(&json).await?;
    stream.flush().await
}

/// Receives JSON with a length prefix.
pub(crate) async fn receive<T: DeserializeOwned>(stream: &mut Stream) -> io::Result<T> {
    let length = stream.read_u32().await?;
    if length > MAX_MESSAGE_BYTES {
        return Err(io::Error::other("the message is too large"));
    }
    let mut json = Vec::new();
    stream.take(length.into()).read_to_end(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}
