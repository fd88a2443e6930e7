//! Pauses, resumes and wakes children (R32).

use std::{num::NonZeroU64, sync::Arc};

use super::{
    changes::Next,
    in_flight::{Change, OpenChange},
};
use crate::{
    id::{ChildId, RequestId},
    node::{
        Feature, Node, Output, Reply, RequestError, StartMode,
        cluster::{Child, Desired},
        runs::Local,
        wire::{Activation, Encoding, SpecRecord, Suspension},
    },
    record::{Record, Stage, Stamp, Version},
    spec::{ChildSpec, Restart},
};

/// A change to whether a child is suspended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transition {
    Pause,
    Resume,
    Wake,
}

impl Transition {
    fn apply(self, current: Option<Suspension>) -> Option<Suspension> {
        match self {
            Self::Pause => Some(Suspension::Paused),
            Self::Resume => None,
            Self::Wake => current.filter(|it| *it == Suspension::Paused),
        }
    }
}

impl Node {
    /// Returns whether this leaving member still wakes children. Once it has no instance left, further
    /// writes would only delay its exit.
    pub(super) fn activates_while_leaving(&self) -> bool {
        self.children.local().any(|(_, child)| child.local().is_some_and(Local::is_instance))
    }

    pub(super) fn on_activate(
        &mut self,
        request: RequestId,
        id: ChildId,
        spec: Option<Arc<ChildSpec>>,
    ) {
        let exists = self.children.get(&id).and_then(|child| self.present(child)).is_some();
        if self.first_change(&id).is_some() {
            // Concurrent callers share one write. Each asks again if the child's status stays the same.
            self.emit(Output::Reply(request, Reply::Restarted(Ok(exists))));
        } else if let Some(spec) = spec.filter(|_| !exists) {
            self.on_start(request, vec![Arc::unwrap_or_clone(spec)], StartMode::OnDemand, false);
        } else {
            self.open_one(request, id, Change::Activation(Transition::Wake));
        }
    }

    /// Returns the next step of a transition. `present` is the spec of the child, if it exists.
    pub(super) fn next_transition_step(
        &self,
        open: &OpenChange,
        transition: Transition,
        present: Option<&Arc<ChildSpec>>,
    ) -> Next {
        let finish = |result| Next::Finish(Reply::Restarted(result));
        let current = self.children.get(&open.id.child).and_then(Child::suspension);
        let Some(spec) = present.filter(|_| transition.apply(current) != current) else {
            // The local copy may lag, so query the backend before replying that there is nothing to do.
            let must_read = transition != Transition::Wake && open.found.is_none();
            return if must_read { Next::Read } else { finish(Ok(present.is_some())) };
        };
        if transition == Transition::Pause {
            if spec.restart == Restart::Temporary {
                return finish(Err(RequestError::TemporaryChild { id: spec.id.clone() }));
            }
            if let Some(member) = self.members.lacking(Feature::Suspension).min().cloned() {
                return finish(Err(RequestError::NeedsUpgrade {
                    feature: Feature::Suspension,
                    member,
                }));
            }
        }
        Next::Write { spec: Some(Arc::clone(spec)), restart: false }
    }

    /// Completes the record that a child's first pending change writes. A new spec leaves the child suspended.
    pub(super) fn with_activation(&self, id: &ChildId, mut next: SpecRecord) -> SpecRecord {
        let Some(open) = self.first_change(id) else { return next };
        if matches!(open.change, Change::Start { mode: StartMode::OnDemand, .. }) {
            next.activation.is_on_demand = true;
        }
        let desired = self.children.get(id).and_then(Child::desired);
        let Some(current) = desired.and_then(|it| it.spec().and_then(|_| it.value())) else {
            return next;
        };
        let Activation { suspension, state, mut toggled_at, is_on_demand } = current.activation;
        if matches!(open.change, Change::Activation(Transition::Pause | Transition::Resume)) {
            // This is the time that the record is about to be stamped with.
            let mut clock = self.hlc;
            toggled_at = NonZeroU64::new(clock.tick(self.now.wall));
        }
        let state = state.filter(|_| current.spec.kind == next.spec.kind);
        let (suspension, record) = if let Change::Activation(transition) = open.change {
            let over = if transition == Transition::Wake { current.over } else { next.over };
            (transition.apply(suspension), SpecRecord { over, ..current })
        } else if matches!(open.change, Change::Restart) || current.spec.kind != next.spec.kind {
            // A child of another kind may never be called.
            (Transition::Wake.apply(suspension), next)
        } else {
            (suspension, next)
        };
        SpecRecord {
            activation: Activation { suspension, state, toggled_at, is_on_demand },
            ..record
        }
    }

    /// Combines a pause or resume with a concurrent replacement or restart, so that both take effect.
    /// Returns the record to merge instead of `incoming`, if that lacks one of them.
    pub(in crate::node) fn merge_pause(&self, id: &ChildId, incoming: &Desired) -> Option<Record> {
        let (new, version) = (incoming.activation()?, incoming.version);
        let known = self.children.get(id)?.desired().filter(|it| it.spec().is_some())?;
        let old = known.activation().unwrap_or_default();
        if old.toggled_at == new.toggled_at || self.session.has_compare_and_set() {
            return None;
        }
        let theirs = incoming.value()?;
        // A child that was stopped and started again is another child.
        let is_same_child = [version.hlc, theirs.over?.hlc].contains(&known.version.hlc);
        // If a spec has a revision, that decides between the specs (R34).
        let reverts_spec = new.toggled_at.is_some_and(|at| at.get() == version.written_at())
            && known.generation() > incoming.generation()
            && incoming.declaration().is_none_or(|it| it.revision.is_none());
        let base = if reverts_spec { known.value()? } else { theirs };
        let activation = new.with_later_pause(old);
        let is_needed = reverts_spec || activation != new;
        if !(is_same_child && is_needed) || base.spec.restart == Restart::Temporary {
            return None;
        }
        let value = SpecRecord { activation, over: Some(version), ..base };
        let bytes = value.write(Encoding::Short).ok()?;
        let version = Version::of(version.hlc, version.author, Some(&bytes)).succeeding(version);
        let stamp = Stamp { version, stage: Stage::Live };
        (stamp > incoming.stamp()).then_some(Record { stamp, value: Some(bytes) })
    }
}
