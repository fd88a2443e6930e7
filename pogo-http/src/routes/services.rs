//! Handler for `/v1/services`: the replica groups that are down, and the deploys that are half applied.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, extract::State};
use pogo_core::{
    id::ChildId,
    membership::Health,
    node::{ChildInfo, Listing, Status},
};
use pogo_runtime::{Stopped, Supervisor};
use serde::Serialize;
use tokio::time::timeout;

use crate::{
    Interface,
    deploys::progress::{Progress, SpecAge},
    error::ApiError,
    status::{Problem, is_healthy},
};

/// The label that names a replica's group.
pub(crate) const REPLICA_OF: &str = "pogo.replica-of";
/// How long a read for the status may take. A status is needed most when the backend does not respond.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(3);
const ABANDONED: &str =
    "a deploy or rollback was left unfinished: run `pogo apply` again or `pogo rollback`";

#[derive(Debug, Serialize)]
pub(crate) struct Services {
    pub(crate) problems: Vec<Problem>,
    spec_ages: BTreeMap<ChildId, SpecAge>,
}

impl Services {
    pub(crate) async fn read(
        supervisor: &Supervisor<()>,
        children: &[ChildInfo],
    ) -> Result<Self, Stopped> {
        let progress = if supervisor.health().await? == Health::Healthy {
            timeout(READ_TIMEOUT, Progress::read(supervisor)).await.ok().and_then(Result::ok)
        } else {
            None
        };
        let Progress { ages, abandoned } = progress.unwrap_or_default();
        let down = down(children).map(|it| Problem::of_service(it, "down", "no replica is ready"));
        let abandoned =
            abandoned.iter().map(|it| Problem::of_service(it, "half-deployed", ABANDONED));
        Ok(Self { problems: down.chain(abandoned).collect(), spec_ages: ages })
    }
}

pub(crate) async fn show(State(api): State<Interface>) -> Result<Json<Services>, ApiError> {
    let supervisor = api.supervisor()?;
    let children = supervisor.which_children(Listing::Global).await?;
    Ok(Json(Services::read(supervisor, &children).await?))
}

/// Returns the groups that should have a ready replica and have none.
fn down(children: &[ChildInfo]) -> impl Iterator<Item = &str> {
    let mut groups = BTreeMap::<&str, bool>::new();
    for child in children {
        let is_off = matches!(child.status, Status::Paused | Status::Idle)
            || (child.status == Status::Stopping && !child.outdated);
        if let Some(group) = child.labels.get(REPLICA_OF).filter(|_| !is_off) {
            *groups.entry(group).or_default() |= is_healthy(child);
        }
    }
    groups.into_iter().filter_map(|(group, is_up)| (!is_up).then_some(group))
}
