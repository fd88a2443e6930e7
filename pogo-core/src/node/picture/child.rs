//! A child in a node: what is desired of it, who is to run it, and the way to all else that is known of it.

use std::sync::Arc;

use super::{
    desired::Desired,
    detail::{Detail, Rare},
    pools::PoolId,
    reports::Usual,
};
use crate::{
    id::BootId,
    node::runs::Local,
    record::Version,
    spec::{ChildSpec, Restart},
    time::Timestamp,
};

/// Everything that a node knows of one child. Every member has one for every child, so only what a calm child of
/// another member needs is held in place.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Child {
    /// The spec record, tombstones and completed ones too.
    desired: Option<Desired>,
    /// Where the members that may own it are listed; none while it is not wanted.
    pub(in crate::node) pool: Option<PoolId>,
    /// The member that placement names.
    owner: Option<Arc<BootId>>,
    /// Its one report, where that is the usual one.
    pub(super) usual: Option<Usual>,
    /// Since when that says so.
    pub(super) since: Timestamp,
    /// Whether an instance of it was ready since it was asked for.
    pub(in crate::node) has_run: bool,
    pub(super) queued: Queued,
    detail: Option<Box<Detail>>,
}

/// What a child waits for in the queues of [`Children`](super::Children).
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Queued {
    /// To be reconciled.
    pub(super) dirty: bool,
    /// To be told to observers.
    pub(super) changed: bool,
}

impl Child {
    pub(in crate::node) const fn desired(&self) -> Option<&Desired> {
        self.desired.as_ref()
    }

    pub(super) fn set_desired(&mut self, desired: Option<Desired>) {
        self.keeping_reports(|child| child.desired = desired);
    }

    pub(in crate::node) fn owner(&self) -> Option<BootId> {
        self.owner.as_deref().copied()
    }

    pub(super) fn set_owner(&mut self, owner: Option<Arc<BootId>>) {
        self.keeping_reports(|child| child.owner = owner);
    }

    pub(in crate::node) fn detail(&self) -> &Detail {
        static NONE: Detail = Detail::new();
        self.detail.as_deref().unwrap_or(&NONE)
    }

    /// Takes room for it, until [`Child::tidy`] finds it empty.
    pub(in crate::node) fn detail_mut(&mut self) -> &mut Detail {
        self.detail.get_or_insert_with(|| Box::new(Detail::new()))
    }

    /// For changes that leave an empty one as it is.
    pub(in crate::node) fn detail_if_any(&mut self) -> Option<&mut Detail> {
        self.detail.as_deref_mut()
    }

    /// Gives back the room that it does not need.
    pub(super) fn tidy(&mut self) {
        self.detail.take_if(|detail| detail.is_empty());
    }

    /// This member's instance, or what is left of it.
    pub(in crate::node) fn local(&self) -> Option<&Local> {
        self.detail.as_ref()?.local.as_deref()
    }

    pub(in crate::node) fn local_mut(&mut self) -> Option<&mut Local> {
        self.detail_if_any()?.local.as_deref_mut()
    }

    pub(in crate::node) fn rare(&self) -> &Rare {
        static NONE: Rare = Rare::NONE;
        self.detail().rare.as_deref().unwrap_or(&NONE)
    }

    /// Changes what is rare, which takes room only while there is any.
    pub(in crate::node) fn change_rare<T>(&mut self, change: impl FnOnce(&mut Rare) -> T) -> T {
        let mut first = Rare::NONE;
        let known = self.detail_if_any().and_then(|detail| detail.rare.as_deref_mut());
        let answer = change(known.unwrap_or(&mut first));
        if !first.is_empty() {
            self.detail_mut().rare = Some(Box::new(first));
        } else if let Some(detail) = self.detail_if_any() {
            detail.rare.take_if(|rare| rare.is_empty());
        }
        answer
    }

    /// The spec that should run, and its version.
    pub(in crate::node) fn wanted(&self) -> Option<(&Arc<ChildSpec>, Version)> {
        let desired = self.desired()?;
        desired.spec().map(|spec| (spec, desired.version))
    }

    /// Whether it is wanted, and nobody holds it.
    pub(super) fn is_pending(&self) -> bool {
        let is_here = self.local().is_some_and(Local::is_instance);
        !is_here && !self.is_held_elsewhere() && self.wanted().is_some()
    }

    pub(in crate::node) fn is_temporary(&self) -> bool {
        self.wanted().is_some_and(|(spec, _)| spec.restart == Restart::Temporary)
    }

    /// Whether nothing is known of it that is worth keeping.
    pub(in crate::node) fn is_blank(&self) -> bool {
        let Detail { local, claim, state, strikes, .. } = self.detail();
        self.desired.is_none()
            && !self.is_reported()
            && local.is_none()
            && claim.is_idle()
            && state.available().is_none()
            && strikes.is_empty()
    }
}
