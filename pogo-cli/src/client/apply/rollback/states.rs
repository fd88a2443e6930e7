//! Keeps a rollback from deleting the states that the children of a deploy have stored.
//!
//! `pogo rollback` refuses before its first change. The rollback of a failed deploy must not leave that deploy running, so
//! it pauses such a child instead of stopping it.

use hyper::Method;
use pogo::{Child as _, ChildId, Status};
use serde::de::IgnoredAny;

use super::{
    Rollback,
    survey::{Step, Survey},
};
use crate::{
    client::{
        api::path_of,
        outcome::ClientError,
        stored_state::{self, CHANGE_OF_KIND, Operation},
    },
    kinds::command::Command,
};

const STOP_OF_CREATED: Operation = Operation {
    outcome: "nothing was changed",
    name: "the rollback",
    remedy: "run `pogo pause` first",
};
const RETURN_OF_KIND: Operation = Operation { remedy: "deploy a fix instead", ..CHANGE_OF_KIND };

impl Rollback<'_> {
    /// Fails if the rollback would delete a stored state. A paused child does not count, because it stays paused.
    pub(super) async fn check_states(&self, survey: &Survey) -> Result<(), ClientError> {
        let is_paused = |id: &ChildId| {
            survey.children.get(id).is_some_and(|child| child.status == Status::Paused)
        };
        let mut created = survey.with(Step::Stop);
        created.retain(|id| self.protects_state(id) && !is_paused(id));
        stored_state::check_none(self.cluster.client, &created, STOP_OF_CREATED).await?;

        let changes_kind = |id: &ChildId| {
            let change = self.changes.get(id);
            let specs =
                change.and_then(|change| change.previous.as_ref().zip(change.applied.as_ref()));
            specs.is_some_and(|(previous, applied)| previous.kind != applied.kind)
        };
        let mut restored = survey.with(Step::Restore);
        restored.retain(|id| self.protects_state(id) && changes_kind(id));
        stored_state::check_none(self.cluster.client, &restored, RETURN_OF_KIND).await
    }

    /// Pauses and gives up those of `ids` that may have a stored state. Returns the others.
    pub(super) async fn pause_stateful(&mut self, ids: Vec<ChildId>) -> Vec<ChildId> {
        let mut stateless = Vec::new();
        for id in ids {
            let may_have_state = self.protects_state(&id)
                && stored_state::has_state(self.cluster.client, id.as_str()).await.unwrap_or(true);
            if !may_have_state {
                stateless.push(id);
                continue;
            }

            // A failure must not keep the other children from being rolled back.
            let outcome = match self.pause(&id).await {
                Ok(_) => "it is paused until `pogo resume`".to_owned(),
                Err(error) => format!("it could not be paused ({error})"),
            };
            let reason = format!(
                "it may have a stored state, and {outcome}; `pogo rollback --delete-state` deletes it"
            );
            self.give_up(&id, &reason);
        }
        stateless
    }

    /// Returns whether the state of `id` must outlast the rollback.
    ///
    /// A program stores only the progress of its schedule. That belongs to the deploy, and is undone with it.
    fn protects_state(&self, id: &ChildId) -> bool {
        let applied = self.changes.get(id).and_then(|change| change.applied.as_ref());
        applied.is_some_and(|spec| spec.kind.as_str() != Command::KIND)
            && !self.deletion.is_allowed()
    }

    async fn pause(&self, id: &ChildId) -> Result<IgnoredAny, ClientError> {
        let path = format!("{}/pause", path_of(id.as_str())?);
        self.cluster.client.agent.request(Method::POST, &path, None).await
    }
}
