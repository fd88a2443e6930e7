//! Detects a node's rebalancing passes from the owners of its children (R21).

use std::collections::BTreeMap;

use pogo_core::{
    id::{ChildId, MemberName},
    membership::MemberStatus,
    node::{Event, Inspect, Listing, Status},
    time::Now,
};

use super::World;
use crate::observation::{Costs, Observation, Pass};

impl World {
    /// Returns the children that a member holds and owns, if its next input may begin with a pass.
    pub(super) fn kept_before_pass(&self, name: &MemberName, clock: Now) -> Vec<ChildId> {
        let node = self.process(name).map(|(_, up)| &up.node).filter(|node| {
            node.inspect().is_rebalancing()
                && node.poll_timeout().is_some_and(|at| at <= clock.mono)
        });
        let Some(inspect) = node.map(|it| it.inspect()) else { return Vec::new() };
        let held = inspect.children(Listing::Local).into_iter().map(|it| it.id);
        held.filter(|id| self.options.may_rebalance(id) && inspect.owner(id) == inspect.me())
            .collect()
    }

    /// Reports which of the children in `kept` the member has offered since.
    pub(super) fn observe_pass(&mut self, name: &MemberName, kept: &[ChildId], is_timeout: bool) {
        let Some((_, up)) = self.process(name).filter(|_| !kept.is_empty()) else { return };
        let inspect = up.node.inspect();
        let Some(me) = inspect.me().map(|it| &it.name) else { return };
        let offer = |id: &ChildId| {
            let owner = inspect.owner(id).filter(|it| it.name != *me)?;
            let explanation = inspect.explain(id)?;
            let may_stay = explanation.child.member.as_ref() == Some(me)
                && explanation.order.contains(me)
                && !explanation.placement.is_empty();
            may_stay.then(|| (id.clone(), owner.name.clone()))
        };
        let offers: BTreeMap<_, _> = kept.iter().filter_map(offer).collect();
        if offers.is_empty() {
            return;
        }
        let members = inspect.members().into_iter();
        let open = members.filter(|it| it.status == MemberStatus::Active && !it.cordoned);
        let open = open.map(|it| it.id.name).collect();
        let placed = is_timeout.then(|| {
            let mut placed = self.locations(inspect);
            placed.extend(offers.keys().map(|id| (id.clone(), Some(me.clone()))));
            placed
        });

        let mut costs = Costs::default();
        for child in inspect.children(Listing::Global) {
            costs.set(&child.id, child.cost());
        }
        self.observe(&Observation::Rebalanced(Pass { offers, open, placed, costs }));
    }

    pub(super) fn track_cost(&mut self, event: &Event) {
        if let Event::Child(child) = event {
            self.oracle.costs.set(&child.id, child.cost());
        }
    }

    /// Returns the member of each balanced child, or `None` for a child in transit.
    fn locations(&self, inspect: Inspect<'_>) -> BTreeMap<ChildId, Option<MemberName>> {
        let listed = inspect.children(Listing::Global).into_iter();
        let balanced = listed.filter(|it| {
            self.options.balances(&it.id) && !matches!(it.status, Status::Idle | Status::Paused)
        });
        let locate = |id: &ChildId| {
            let explanation = inspect.explain(id).filter(|it| !it.placement.is_empty())?;
            explanation.owner.filter(|it| explanation.child.member.as_ref() == Some(it))
        };
        balanced.map(|it| (it.id.clone(), locate(&it.id))).collect()
    }
}
