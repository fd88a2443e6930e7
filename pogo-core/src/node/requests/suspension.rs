//! Pauses, resumes and wakes children (R32).

use std::sync::Arc;

use super::{
    changes::Next,
    in_flight::{Change, OpenChange},
};
use crate::{
    id::{ChildId, RequestId},
    node::{
        Node, Output, Reply, RequestError, StartMode,
        child::{Child, Local},
        features::entities,
        register::Transition,
    },
    spec::{ChildSpec, Restart},
};

impl Node {
    /// Returns whether this leaving member still wakes children. Once it has no instance left, further
    /// writes would only delay its exit.
    pub(super) fn wakes_while_leaving(&self) -> bool {
        self.children.local().any(|(_, child)| child.local().is_some_and(Local::is_instance))
    }

    pub(super) fn on_wake(
        &mut self,
        request: RequestId,
        id: ChildId,
        spec: Option<Arc<ChildSpec>>,
    ) {
        let exists =
            self.children.get(&id).and_then(|child| child.present(&self.members)).is_some();
        if self.first_change(&id).is_some() {
            // Concurrent callers share one write. Each asks again if the child's status stays the same.
            self.emit(Output::Reply(request, Reply::Exists(Ok(exists))));
        } else if let Some(spec) = spec.filter(|_| !exists) {
            let mut spec = self.config.with_default_mode(Arc::unwrap_or_clone(spec));
            if spec.exclusivity.is_none() && entities::implied_mode(self, &spec).is_some() {
                // The caller's code has chosen the default for this name, unlike for others of the kind.
                spec.exclusivity = Some(self.config.exclusivity);
            }
            self.on_start(request, vec![spec], StartMode::OnDemand, false);
        } else {
            self.open_one(request, id, Change::Transition(Transition::Wake));
        }
    }

    /// Returns the next step of a transition. `present` is the spec of the child, if it exists.
    pub(super) fn next_transition_step(
        &self,
        open: &OpenChange,
        transition: Transition,
        present: Option<&Arc<ChildSpec>>,
    ) -> Next {
        let finish = |result| Next::Finish(Reply::Exists(result));
        let current = self.children.get(&open.id.child).map(Child::activation);
        let current = current.unwrap_or_default();
        // After a store has lost data, a member may still write back the opposite request (R15).
        let may_be_reverted = transition.is_update()
            && self.session.recovers_until > self.now.mono
            && present.is_some_and(|it| it.restart != Restart::Temporary);
        let is_needed = transition.apply(current) != current || may_be_reverted;
        let Some(spec) = present.filter(|_| is_needed) else {
            // The local copy may lag, so query the backend before replying that there is nothing to do.
            let must_read = transition != Transition::Wake && open.found.is_none();
            return if must_read { Next::Read } else { finish(Ok(present.is_some())) };
        };
        if matches!(transition, Transition::Pause | Transition::Hold(_))
            && spec.restart == Restart::Temporary
        {
            return finish(Err(RequestError::TemporaryChild { id: spec.id.clone() }));
        }
        Next::Write(Some(Arc::clone(spec)))
    }
}
