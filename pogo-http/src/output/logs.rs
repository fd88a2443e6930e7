//! `/v1/children/{id}/logs`: a child's recent output, from every member that has run it.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::{Body, Bytes},
    extract::State,
    http::{
        StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName},
    },
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use pogo_core::{
    id::{ChildId, MemberName},
    node::ChildInfo,
};
use pogo_runtime::{ChildWatch, internal::lookup_child};
use serde::Deserialize;
use tokio::{
    sync::{OwnedSemaphorePermit, broadcast},
    time::sleep,
};

use super::{
    buffers::{LINES, Line},
    cluster_logs,
    member_logs::LogRequest,
};
use crate::{
    Interface,
    error::ApiError,
    limits,
    routes::{
        children::absent,
        extract::{ChildPath, QueryParams},
        stream::json,
    },
    server::connection::with_guard,
};

/// The kind whose output can be followed before its first line, such as a job that is not due yet.
pub(crate) const PROGRAM_KIND: &str = "command";
/// Keep-alive interval. It stops proxies from closing an idle stream and detects disconnects.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// The headers of a response that follows the output.
pub(crate) const STREAM_HEADERS: [(HeaderName, &str); 2] =
    [(CONTENT_TYPE, "text/event-stream"), (CACHE_CONTROL, "no-cache")];

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogQuery {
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

pub(crate) async fn show(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
    QueryParams(query): QueryParams<LogQuery>,
) -> Result<Response, ApiError> {
    let me = api.supervisor()?.me().await?.id.name;
    let request = LogRequest { child: id, lines: query.lines.min(LINES), follow: query.follow };
    match &query.at {
        Some(at) if at != me.as_str() => Err(ApiError::misdirected(at)),
        Some(_) => local(&api, &request).await,
        None => cluster(&api, &me, &request).await,
    }
}

/// Returns the output of all members.
async fn cluster(
    api: &Interface,
    me: &MemberName,
    request: &LogRequest,
) -> Result<Response, ApiError> {
    let child = lookup_child(api.supervisor()?, &request.child).await?;
    let may_have_output = child.as_ref().is_none_or(|it| it.kind.as_str() == PROGRAM_KIND);
    // If the child has no holder, a follower waits on this member until it has one.
    let holder = child.map(|child| child.member.unwrap_or_else(|| me.clone()));
    let collected = cluster_logs::collect(api, request, holder.as_ref()).await?;
    let warning = collected.warning_line(me, request.lines);
    let lines = collected.lines.iter().flatten();
    if request.follow
        && let Some(holder) = &holder
    {
        // The holder sends its own lines again, so that none is lost between the two requests.
        let earlier = lines.clone().filter(|line| !collected.of_holder.contains(line));
        let earlier: Vec<_> = warning.iter().chain(earlier).map(event).collect();
        if let Some(response) = follow_holder(api, holder, request, earlier).await? {
            return Ok(response);
        }
    }
    if collected.lines.is_none() {
        let mut error = no_output_error(api, &request.child).await;
        let warning = collected.warning().filter(|_| may_have_output);
        error.error.extend(warning.map(|warning| format!("; {warning}")));
        return Err(error);
    }
    let lines = warning.iter().chain(lines);
    Ok(if request.follow {
        (STREAM_HEADERS, lines.map(event).collect::<Vec<_>>().concat()).into_response()
    } else {
        Json(lines.collect::<Vec<_>>()).into_response()
    })
}

/// Streams the `earlier` events and then the holder's output. Returns `None` if the holder has no
/// output to follow.
async fn follow_holder(
    api: &Interface,
    holder: &MemberName,
    request: &LogRequest,
    earlier: Vec<Bytes>,
) -> Result<Option<Response>, ApiError> {
    let request =
        LogRequest { lines: request.lines.saturating_sub(earlier.len()), ..request.clone() };
    let members = api.supervisor()?.members().await?;
    let response = match members.iter().find(|it| it.id.name == *holder) {
        Some(peer) if !peer.is_me => cluster_logs::fetch(api, peer, &request).await?,
        Some(_) => local(api, &request).await.into_response(),
        None => return Err(ApiError::unreachable(holder, "it has left")),
    };
    Ok(match response.status() {
        StatusCode::OK => {
            let events =
                stream::iter(earlier).map(Ok).chain(response.into_body().into_data_stream());
            Some((STREAM_HEADERS, Body::from_stream(events)).into_response())
        }
        StatusCode::NOT_FOUND => None,
        _ => Some(response),
    })
}

/// Returns the output that this member has captured.
pub(crate) async fn local(api: &Interface, request: &LogRequest) -> Result<Response, ApiError> {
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

/// Returns the error for a child that has no captured output.
async fn no_output_error(api: &Interface, id: &ChildId) -> ApiError {
    let Ok(supervisor) = api.supervisor() else { return ApiError::joining() };
    match lookup_child(supervisor, id).await {
        Ok(Some(_)) => ApiError::no_logs(id),
        Ok(None) => absent(id),
        Err(stopped) => stopped.into(),
    }
}

async fn follow(api: &Interface, id: &ChildId, max: usize) -> Result<Response, ApiError> {
    let supervisor = api.supervisor()?;
    let me = supervisor.me().await?.id.name;
    let child = supervisor.watch(id).await?;
    let is_program = child.latest().is_some_and(|it| it.kind.as_str() == PROGRAM_KIND);
    if !is_program && api.output().last(id, 0).is_none() {
        return Err(no_output_error(api, id).await);
    }
    let Some(permit) = api.streams().try_acquire() else {
        let max = limits::EVENT_STREAMS;
        let error =
            format!("too many open log and event streams (limit {max}): close one and retry");
        return Err(ApiError::busy(error));
    };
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
    let is_here = |child: ChildInfo| child.member.is_none_or(|holder| holder == *me);
    // The loop also ends if the supervisor stops.
    while child.latest().is_some_and(is_here) && child.changed().await {}
}

fn body(
    lines: impl futures_util::Stream<Item = Bytes> + Send + 'static,
    permit: OwnedSemaphorePermit,
) -> Response {
    let lines = Body::from_stream(lines.map(Ok::<_, !>));
    (STREAM_HEADERS, with_guard(lines, permit)).into_response()
}

fn event(line: &Line) -> Bytes {
    [b"data: ".as_slice(), &json(line), b"\n\n"].concat().into()
}
