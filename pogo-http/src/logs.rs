//! `/v1/children/{id}/logs`: a child's recent output, fetched from its member if necessary.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Json,
    body::{Body, Bytes},
    extract::State,
    http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName},
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use pogo_core::{
    id::{ChildId, MemberName},
    node::ChildInfo,
    runtime::ChildWatch,
};
use serde::Deserialize;
use tokio::{
    sync::{OwnedSemaphorePermit, broadcast},
    time::sleep,
};

use super::{
    Interface,
    child_output::{LINES, Line},
    children::absent,
    connection::with_guard,
    error::ApiError,
    extract::{ChildPath, QueryParams},
    limits,
    member_logs::{self, LogRequest},
    proxy,
    stream::json,
};

/// Keep-alive interval. It stops proxies from closing an idle stream and detects disconnects.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// The headers of a response that follows the output.
pub(super) const STREAM_HEADERS: [(HeaderName, &str); 2] =
    [(CONTENT_TYPE, "text/event-stream"), (CACHE_CONTROL, "no-cache")];

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LogQuery {
    #[serde(default = "all")]
    lines: usize,
    #[serde(default)]
    follow: bool,
    /// The target member of a proxied request. Such a request is never proxied again.
    at: Option<String>,
}

const fn all() -> usize {
    LINES
}

pub(super) async fn show(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
    QueryParams(query): QueryParams<LogQuery>,
) -> Result<Response, ApiError> {
    let supervisor = api.supervisor()?;
    let request = LogRequest { child: id, lines: query.lines, follow: query.follow };
    if query.at.is_none()
        && let Some(child) = supervisor.lookup(&request.child).await?
        && let Some(holder) = child.member
        && holder != supervisor.me().await?.id.name
    {
        return remote(&api, &holder, &request).await;
    }
    if let Some(at) = &query.at
        && supervisor.me().await?.id.name.as_str() != at.as_str()
    {
        return Err(ApiError::misdirected(at));
    }
    local(&api, &request).await
}

/// Fetches output from another member. Falls back to HTTP, which a store without `calls` and a
/// 0.1.0 member need.
async fn remote(
    api: &Interface,
    member: &MemberName,
    request: &LogRequest,
) -> Result<Response, ApiError> {
    let direct = match member_logs::fetch(api.supervisor()?, member, request).await {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };
    let path = proxy::logs_path(&request.child, request.lines, request.follow, member);
    let members = api.supervisor()?.members().await?;
    let peer = members.iter().find(|it| it.id.name == *member);
    let peer = peer.ok_or_else(|| ApiError::unreachable(member, "it has left"))?;
    proxy::forward(api, peer, &path).await.map_err(|http| {
        ApiError::unreachable(member, format!("through the backend: {direct}; over HTTP: {http}"))
    })
}

/// Returns the output that this member has captured.
pub(super) async fn local(api: &Interface, request: &LogRequest) -> Result<Response, ApiError> {
    let id = &request.child;
    if request.follow {
        return follow(api, id, request.lines).await;
    }
    match api.output().last(id, request.lines) {
        Some(lines) => {
            let lines: Vec<&Line> = lines.iter().map(Arc::as_ref).collect();
            Ok(Json(lines).into_response())
        }
        None => Err(no_output_error(api, id).await),
    }
}

/// Returns the error for a child that has no captured output on this member.
async fn no_output_error(api: &Interface, id: &ChildId) -> ApiError {
    let Ok(supervisor) = api.supervisor() else { return ApiError::joining() };
    match supervisor.lookup(id).await {
        Ok(Some(_)) => ApiError::no_logs(id),
        Ok(None) => absent(id),
        Err(stopped) => stopped.into(),
    }
}

async fn follow(api: &Interface, id: &ChildId, max: usize) -> Result<Response, ApiError> {
    if api.output().last(id, 0).is_none() {
        return Err(no_output_error(api, id).await);
    }
    let Some(permit) = api.streams().try_acquire() else {
        let max = limits::EVENT_STREAMS;
        let error =
            format!("too many open log and event streams (limit {max}): close one and retry");
        return Err(ApiError::busy(error));
    };
    let supervisor = api.supervisor()?;
    let (me, child) = (supervisor.me().await?.id.name, supervisor.watch(id).await?);
    let (last, more) = api.output().follow(id, max);
    let last = stream::iter(last).map(|line| event(&line));
    let more = stream::unfold((more, child), move |(mut more, mut child)| {
        let me = me.clone();
        async move {
            let next = tokio::select! {
                // Send the remaining local output before ending the stream for a move.
                biased;
                line = more.recv() => match line {
                    Ok(line) => event(&line),
                    Err(broadcast::error::RecvError::Lagged(missed)) => {
                        format!("data: {{\"missed\":{missed}}}\n\n").into()
                    }
                    Err(broadcast::error::RecvError::Closed) => return None,
                },
                () = leaves(&mut child, &me) => return None,
                () = sleep(KEEP_ALIVE) => Bytes::from_static(b":\n\n"),
            };
            Some((next, (more, child)))
        }
    });
    Ok(body(last.chain(more), permit))
}

/// Waits until the child is removed or moves to another member.
async fn leaves(child: &mut ChildWatch, me: &MemberName) {
    // The loop also ends if the supervisor stops.
    while child.changed().await {
        let is_here = |child: ChildInfo| child.member.is_none_or(|holder| holder == *me);
        if !child.latest().is_some_and(is_here) {
            return;
        }
    }
}

fn body(
    lines: impl futures_util::Stream<Item = Bytes> + Send + 'static,
    permit: OwnedSemaphorePermit,
) -> Response {
    let lines = Body::from_stream(lines.map(Ok::<_, Infallible>));
    (STREAM_HEADERS, with_guard(lines, permit)).into_response()
}

fn event(line: &Line) -> Bytes {
    [b"data: ".as_slice(), &json(line), b"\n\n"].concat().into()
}
