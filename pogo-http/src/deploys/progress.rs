//! Compares the recorded deploys with the current specs, to find those that are half applied.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::ChildId,
    spec::{ChildSpec, Restart},
};
use pogo_runtime::Supervisor;
use serde::Serialize;

use super::{all, format::Deploy, heartbeat};
use crate::{error::ApiError, routes::services::REPLICA_OF};

/// How a child's spec relates to its latest deploy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SpecAge {
    Old,
    New,
    /// Another command has replaced the deployed spec.
    Replaced,
}

#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The children of half-applied deploys, and those that were replaced after their deploy.
    pub(crate) ages: BTreeMap<ChildId, SpecAge>,
    /// The replica groups and single children that an abandoned deploy has left with an old spec.
    pub(crate) abandoned: BTreeSet<String>,
}

impl Progress {
    pub(crate) async fn read(supervisor: &Supervisor<()>) -> Result<Self, ApiError> {
        let deploys = all(supervisor).await?;
        let mut progress = Self::default();
        if deploys.is_empty() {
            return Ok(progress);
        }
        let active = heartbeat::active(supervisor).await?;
        let specs = supervisor.specs().await?;
        let specs = specs.iter().map(|spec| (&spec.id, &**spec)).collect();
        for deploy in &deploys {
            progress.add(deploy, &specs, active.contains(&deploy.id));
        }
        Ok(progress)
    }

    fn add(&mut self, deploy: &Deploy, specs: &BTreeMap<&ChildId, &ChildSpec>, is_active: bool) {
        let mut units = BTreeMap::<_, Vec<_>>::new();
        for (id, change) in &deploy.changes {
            // A rollback skips temporary children.
            let Some(&spec) = specs.get(id).filter(|it| it.restart != Restart::Temporary) else {
                continue;
            };
            let name = spec.labels.get(REPLICA_OF).map_or_else(|| id.as_str(), String::as_str);
            if change.is_replaced_by(spec) {
                self.ages.insert(id.clone(), SpecAge::Replaced);
            } else if let (Some(previous), Some(_)) = (&change.previous, &change.applied) {
                let age = if previous == spec { SpecAge::Old } else { SpecAge::New };
                // The groups of a finished deploy can be rolled back separately.
                units.entry(deploy.finished.then_some(name)).or_default().push((id, name, age));
            }
        }
        units.retain(|_, unit| {
            [SpecAge::Old, SpecAge::New].iter().all(|age| unit.iter().any(|(.., it)| it == age))
        });
        for (id, name, age) in units.into_values().flatten() {
            self.ages.insert(id.clone(), age);
            if age == SpecAge::Old && !is_active {
                self.abandoned.insert(name.to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn only_a_half_applied_deploy_without_a_command_is_abandoned() {
        let spec = |id: &str, version: u8| json!({"id": id, "kind": "idle", "args": version, "labels": {REPLICA_OF: id.get(..1)}});
        let ids = ["a0", "a1", "b0"];
        let change = |id| (id, json!({"previous": spec(id, 1), "applied": spec(id, 2)}));
        let changes: Value = ids.into_iter().map(change).collect();
        for (versions, finished, is_active, expected) in [
            ([2, 1, 1], false, false, "ab"),
            ([2, 1, 1], false, true, ""),
            ([2, 2, 1], false, false, "b"),
            ([1, 1, 1], false, false, ""),
            ([2, 2, 2], false, false, ""),
            ([2, 2, 1], true, false, ""),
            ([1, 2, 2], true, false, "a"),
            ([3, 2, 2], true, false, ""),
        ] {
            let deploy = from_value(json!({"finished": finished, "changes": changes})).unwrap();
            let specs = ids.into_iter().zip(versions).map(|(id, version)| spec(id, version));
            let specs: Vec<ChildSpec> = from_value(specs.collect()).unwrap();
            let mut progress = Progress::default();
            progress.add(&deploy, &specs.iter().map(|it| (&it.id, it)).collect(), is_active);
            assert_eq!(String::from_iter(progress.abandoned), expected, "{versions:?} {finished}");
        }
    }
}
