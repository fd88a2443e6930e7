//! Handlers for `/v1/members`: list, cordon, uncordon, forget, drain and plan a departure.

use std::time::Duration;

use axum::{Json, extract::State, http::StatusCode, response::IntoResponse};
use pogo_core::{
    id::{BootId, ChildId},
    membership::Health,
    node::{DrainReport, LeavePlan, MemberView, StopDelay},
};
use pogo_runtime::internal;
use serde::{Deserialize, Serialize};

use super::{
    departed::Departed,
    extract::{MemberPath, QueryParams},
};
use crate::{Interface, error::ApiError, text};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListQuery {
    #[serde(default)]
    gone: bool,
}

/// An entry in the member list.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Listed {
    Here {
        #[serde(flatten)]
        member: MemberView,
        /// Why the backend is degraded. It is known only for the local member.
        #[serde(skip_serializing_if = "Option::is_none")]
        degraded: Option<String>,
        /// The sum of the costs of its children, if the cluster has a load bound.
        #[serde(skip_serializing_if = "Option::is_none")]
        load: Option<usize>,
    },
    /// A departed member, serialized with an extra `gone` field.
    Gone(Departed),
}

/// Lists the current members, followed by departed members if the query has `gone=true`.
pub(crate) async fn list(
    State(api): State<Interface>,
    QueryParams(query): QueryParams<ListQuery>,
) -> Result<Json<Vec<Listed>>, ApiError> {
    let supervisor = api.supervisor()?;
    let mut degraded = if let Health::Degraded { reason } = supervisor.health().await? {
        Some(reason)
    } else {
        None
    };
    let loads = internal::inspect(supervisor, |node| node.member_loads()).await?;
    let here = supervisor.members().await?.into_iter().map(|member| Listed::Here {
        degraded: degraded.take_if(|_| member.is_me),
        load: loads.get(&member.id.name).copied(),
        member,
    });

    let gone = if query.gone { api.gone().list() } else { Vec::new() };
    let forgotten = internal::inspect(supervisor, |node| node.forgotten_names()).await?;
    let gone = gone.into_iter().map(|it| Listed::Gone(it.with_forgotten(&forgotten)));
    Ok(Json(here.chain(gone).collect()))
}

/// The response to a cordon, uncordon, forget or drain request.
#[derive(Debug, Serialize)]
pub(crate) struct Done {
    member: String,
    result: &'static str,
    #[serde(flatten)]
    children: Option<Drained>,
}

/// The children affected by a completed drain.
#[derive(Debug, Serialize)]
struct Drained {
    moved: Vec<ChildId>,
    stopped: Vec<ChildId>,
    left_behind: Vec<ChildId>,
    state_lost: Vec<ChildId>,
    interrupted: Vec<ChildId>,
    aborted: Vec<ChildId>,
    not_ready: Vec<ChildId>,
    overridden: Vec<(ChildId, StopDelay)>,
    omitted: usize,
}

impl From<DrainReport> for Drained {
    fn from(report: DrainReport) -> Self {
        Self {
            moved: report.children.moved,
            stopped: report.children.stopped,
            left_behind: report.children.left_behind,
            state_lost: report.state_lost,
            interrupted: report.interrupted,
            aborted: report.aborted,
            not_ready: report.not_ready,
            overridden: report.overridden,
            omitted: report.omitted,
        }
    }
}

/// The result of another member's drain.
#[derive(Debug, Serialize)]
pub(crate) struct LastDrain {
    /// The process that was drained.
    boot: BootId,
    #[serde(flatten)]
    done: Done,
}

pub(crate) async fn cordon(
    State(api): State<Interface>,
    MemberPath(name): MemberPath,
) -> Result<Json<Done>, ApiError> {
    api.supervisor()?.cordon(&name).await?;
    Ok(Json(Done { member: name.to_string(), result: "cordoned", children: None }))
}

pub(crate) async fn uncordon(
    State(api): State<Interface>,
    MemberPath(name): MemberPath,
) -> Result<Json<Done>, ApiError> {
    api.supervisor()?.uncordon(&name).await?;
    Ok(Json(Done { member: name.to_string(), result: "uncordoned", children: None }))
}

pub(crate) async fn forget(
    State(api): State<Interface>,
    MemberPath(name): MemberPath,
) -> Result<Json<Done>, ApiError> {
    api.supervisor()?.forget(&name).await?;
    Ok(Json(Done { member: name.to_string(), result: "forgotten", children: None }))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DrainQuery {
    within: Option<String>,
}

pub(crate) async fn drain(
    State(api): State<Interface>,
    MemberPath(name): MemberPath,
    QueryParams(query): QueryParams<DrainQuery>,
) -> Result<impl IntoResponse, ApiError> {
    let within = query.within.as_deref().map(parse_duration).transpose()?;
    let member = name.to_string();
    let supervisor = api.supervisor()?;
    let within = within.or_else(|| api.drain()).unwrap_or_else(|| supervisor.drain_timeout());
    let outcome = internal::request_drain(supervisor, &name, within).await?;
    let Some(report) = outcome else {
        // The drain continues asynchronously on the other member.
        let done = Done { member, result: "asked", children: None };
        return Ok((StatusCode::ACCEPTED, Json(done)));
    };
    Ok((StatusCode::OK, Json(Done { member, result: "drained", children: Some(report.into()) })))
}

pub(crate) async fn last_drain(
    State(api): State<Interface>,
    MemberPath(name): MemberPath,
) -> Result<Json<LastDrain>, ApiError> {
    let (id, report) = api.supervisor()?.last_drain(&name).await?.ok_or_else(|| {
        let error = format!("this member knows no drain result of a member named {name:?}");
        ApiError::new(StatusCode::NOT_FOUND, "unknown_member", error)
    })?;
    let done = Done { member: name.to_string(), result: "drained", children: Some(report.into()) };
    Ok(Json(LastDrain { boot: id.boot, done }))
}

fn parse_duration(text: &str) -> Result<Duration, ApiError> {
    text::duration(text)
        .map_err(|error| ApiError::bad_request("bad_query", format!("within: {error}")))
}

pub(crate) async fn plan_leave(
    State(api): State<Interface>,
    MemberPath(name): MemberPath,
) -> Result<Json<LeavePlan>, ApiError> {
    let plan = api.supervisor()?.plan_leave(&name).await?;
    plan.map(Json).ok_or_else(|| {
        let error = format!("no live member is named {name:?}");
        ApiError::new(StatusCode::NOT_FOUND, "unknown_member", error)
    })
}
