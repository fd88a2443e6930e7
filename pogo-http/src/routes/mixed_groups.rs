//! Handler for `/v1/mixed-groups`: the replica groups with a half-finished deploy.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, extract::State};
use pogo_core::{id::ChildId, spec::ChildSpec};
use pogo_runtime::Stopped;
use tokio::task::spawn_blocking;

use super::services::REPLICA_OF;
use crate::{Interface, error::ApiError};

/// For each group, its replicas divided by spec.
type Groups = BTreeMap<String, Vec<Vec<ChildId>>>;

pub(crate) async fn list(State(api): State<Interface>) -> Result<Json<Groups>, ApiError> {
    let specs = api.supervisor()?.specs().await?;
    Ok(Json(spawn_blocking(move || find(&specs)).await.or(Err(Stopped))?))
}

/// The specs are ordered by their first replica, so that the order reveals nothing about `env` values.
fn find(specs: &[Arc<ChildSpec>]) -> Groups {
    let mut groups = BTreeMap::<&String, BTreeMap<String, Vec<ChildId>>>::new();
    for spec in specs {
        let Some(group) = spec.labels.get(REPLICA_OF) else { continue };
        let Ok(group_id) = group.parse() else { continue };
        let mut template = ChildSpec::clone(spec);
        template.id = group_id;
        template.labels.remove("pogo.replica-index");
        let template = serde_json::to_string(&template).unwrap_or_default();
        groups.entry(group).or_default().entry(template).or_default().push(spec.id.clone());
    }
    let mixed = groups.into_iter().filter(|(_, variants)| variants.len() > 1);
    mixed
        .map(|(group, variants)| {
            let mut variants: Vec<_> = variants.into_values().collect();
            variants.sort();
            (group.clone(), variants)
        })
        .collect()
}
