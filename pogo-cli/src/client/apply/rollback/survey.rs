//! Compares the changes of a deploy with the cluster, to find what a rollback still has to do.

use std::collections::BTreeMap;

use pogo::{ChildId, ChildInfo, ChildSpec, Restart, Status, monitor::Ending};

use crate::client::{
    apply::record::{Change, Changes},
    outcome::ClientError,
    queries::ending,
    readiness::is_suspended,
    rollout::{
        budget::Groups,
        changes_only_labels,
        cluster::{Children, Cluster},
        watch::Role,
    },
};

/// What a rollback does with one child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The child is as it was before the deploy.
    Done,
    /// The deploy has stopped the child.
    Recreate,
    /// The previous spec restarts the child.
    Restore,
    /// The previous spec starts and stops nothing.
    Update,
    /// The deploy has created the child.
    Stop,
    /// The child is a job that would run again.
    SkipJob,
    /// Another command has changed or stopped the child.
    SkipForeign,
}

pub(super) struct Survey {
    pub(super) steps: BTreeMap<ChildId, Step>,
    pub(super) children: Children,
    pub(super) groups: Groups,
}

impl Survey {
    pub(super) async fn take(
        cluster: &Cluster<'_>,
        changes: &Changes,
    ) -> Result<Self, ClientError> {
        let specs = cluster.specs().await?;
        let children = cluster.children().await?;
        let stored: BTreeMap<_, _> = specs.iter().map(|spec| (&spec.id, spec)).collect();

        let mut steps = BTreeMap::new();
        for (id, change) in changes {
            let current = stored.get(id).copied();
            let child = children.get(id);

            let may_finish = change
                .previous
                .iter()
                .chain(&change.applied)
                .any(|spec| spec.restart != Restart::Permanent);
            let has_finished = match current {
                Some(spec) => is_finishing(spec, child),
                None if may_finish => ending(cluster.client, id.as_str())
                    .await?
                    .is_some_and(|ending| ending != Ending::Terminated),
                None => false,
            };

            let keeps_running =
                current.zip(change.previous.as_ref()).is_some_and(|(current, previous)| {
                    child.is_some_and(is_suspended) || changes_only_labels(current, previous)
                });
            let step = step(change, current, has_finished);
            steps.insert(
                id.clone(),
                if step == Step::Restore && keeps_running { Step::Update } else { step },
            );
        }

        Ok(Self { steps, children, groups: Groups::new(&specs) })
    }

    pub(super) fn with(&self, step: Step) -> Vec<ChildId> {
        self.steps
            .iter()
            .filter(|(_, planned)| **planned == step)
            .map(|(id, _)| id.clone())
            .collect()
    }
}

/// A job that has completed is listed as stopping until its completion is stored.
fn is_finishing(spec: &ChildSpec, child: Option<&ChildInfo>) -> bool {
    spec.restart == Restart::Transient
        && child.is_none_or(|child| child.status == Status::Stopping && !child.outdated)
}

/// `current` is the child's spec. It is `None` if the child does not exist or has finished.
fn step(change: &Change, current: Option<&ChildSpec>, has_finished: bool) -> Step {
    let previous = change.previous.as_ref();
    let applied = change.applied.as_ref();
    if current == previous && (current.is_some() || !has_finished) {
        return Step::Done;
    }

    let is_service = applied.is_some_and(|spec| Role::of(spec) == Role::Service);
    match previous.or(applied).map(|spec| spec.restart) {
        Some(Restart::Temporary) => Step::SkipJob,
        Some(Restart::Transient) if has_finished && !is_service => Step::SkipJob,
        _ if current != applied && !(current.is_none() && has_finished) => Step::SkipForeign,
        _ if applied.is_none() => Step::Recreate,
        _ if previous.is_none() => Step::Stop,
        _ => Step::Restore,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_changes_of_the_deploy_are_undone_and_no_job_is_repeated() {
        for (restart, previous, applied, current, has_finished, expected) in [
            ("permanent", 1, 2, 2, false, Step::Restore),
            ("permanent", 1, 2, 1, false, Step::Done),
            ("permanent", 1, 2, 3, false, Step::SkipForeign),
            ("permanent", 1, 2, 0, false, Step::SkipForeign),
            ("permanent", 0, 2, 2, false, Step::Stop),
            ("permanent", 0, 2, 0, false, Step::Done),
            ("permanent", 1, 0, 0, false, Step::Recreate),
            ("permanent", 1, 0, 3, false, Step::SkipForeign),
            ("transient", 1, 2, 2, false, Step::Restore),
            ("transient", 1, 2, 0, true, Step::SkipJob),
            ("transient", 0, 2, 2, true, Step::SkipJob),
            ("transient", 0, 2, 0, true, Step::SkipJob),
            ("temporary", 1, 2, 2, false, Step::SkipJob),
            ("temporary", 1, 0, 0, false, Step::SkipJob),
        ] {
            // Version 0 stands for no spec.
            let spec = |version: u8| {
                let spec = json!({"id": "w", "kind": "idle", "args": version, "restart": restart});
                (version > 0).then(|| crate::text::spec(spec).unwrap())
            };
            let change = Change {
                previous: spec(previous),
                applied: spec(applied),
                member: None,
                set: None,
            };
            let step = step(&change, spec(current).as_ref(), has_finished);
            assert_eq!(step, expected, "{restart} {previous} {applied} {current}");
        }
    }
}
