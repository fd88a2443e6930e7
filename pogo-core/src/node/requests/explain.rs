//! Explains placement, and previews the effect of a member leaving.

use std::collections::BTreeMap;

use super::listing::Inspect;
use crate::{
    id::{BootId, ChildId, MemberName},
    membership::{Durability, MemberStatus},
    node::{
        Exclusion, Explanation, LeavePlan, Node, StopDelay, child::Child, cluster::Member,
        disruption::Condition, wire::ReportPhase,
    },
    placement::{ChildKey, cost_in, owner, ranked},
    spec::{ChildSpec, Exclusivity},
    time::WallTime,
};

/// The most children that an explanation names as the cause of a group's delay.
const MOST_SIBLINGS: usize = 10;

impl Inspect<'_> {
    /// Explains a child's placement, or returns `None` if it is not listed.
    pub fn explain(&self, id: &ChildId) -> Option<Explanation> {
        self.node().explain(id)
    }

    /// Returns each live member, with the reason why it could not own a child with this spec, if there is one.
    pub fn exclusions(&self, spec: &ChildSpec) -> Vec<(MemberName, Option<Exclusion>)> {
        self.node().members.iter().map(|it| (it.info.id.name.clone(), it.exclusion(spec))).collect()
    }

    /// Returns where a member's children would move if it left, or `None` if no live member has
    /// that name.
    pub fn plan_leave(&self, member: &MemberName) -> Option<LeavePlan> {
        self.node().plan_leave(member)
    }

    /// Returns the sum of the costs of the children on this member.
    pub fn local_cost(&self) -> u64 {
        let instances = self.node().children.local().filter_map(|(_, child)| child.local());
        let held = instances.filter(|local| local.is_instance());
        held.map(|local| u64::from(cost_in(&local.spec().labels))).sum()
    }

    /// Returns how many children wait for their turn to start on this member (R52).
    pub fn waiting_starts(&self) -> usize {
        self.node().start_limits.waiting()
    }

    /// Returns how many specs would be lost if this member left. All are lost if it is the last
    /// member and the backend keeps records only in the members' memory.
    pub fn forgotten_by_leaving(&self) -> usize {
        let session = &self.node().session;
        let durability = session.capabilities.as_ref().map(|it| it.durability);
        let stays = |member: &Member| {
            member.info.id.boot != self.node().boot && member.info.status != MemberStatus::Draining
        };
        let is_last = session.is_open() && !self.node().members.iter().any(stays);
        if is_last && durability == Some(Durability::Members) { self.count() } else { 0 }
    }
}

impl Node {
    fn explain(&self, id: &ChildId) -> Option<Explanation> {
        let child = self.children.get(id)?;
        let info = self.child_info(id)?;
        let spec = child.live_spec().map(|(spec, _)| spec);
        let candidates: Vec<_> = child
            .pool
            .into_iter()
            .flat_map(|pool| self.children.pools.candidates(pool))
            .filter(|(boot, _)| !child.is_rejected_by(*boot))
            .map(|(_, candidate)| candidate)
            .collect();
        let mut order = ranked(ChildKey::new(id.as_str()), &candidates);
        let chosen = child.owner().and_then(|owner| self.members.name(owner));
        order.sort_by_key(|candidate| Some(candidate.name()) != chosen);
        let excluded = self.members.iter().filter_map(|member| {
            let exclusion = member.exclusion(spec?)?;
            Some((member.info.id.name.clone(), exclusion))
        });
        let mut reports: Vec<_> = child
            .reports()
            .filter_map(|seen| {
                Some((self.members.name(seen.by)?.clone(), phase_name(&seen.report.phase)))
            })
            .collect();
        if let (Some(me), Some(local)) = (&self.session.me, child.local()) {
            let phase = local.to_report(child.detail().claim.token(), None).phase;
            reports.push((me.name.clone(), phase_name(&phase)));
        }
        let is_quorum = spec
            .is_some_and(|it| matches!(self.config.exclusivity_of(it), Exclusivity::Quorum { .. }));
        let names = |matches: fn(&Member) -> bool| -> Vec<MemberName> {
            self.members.iter().filter(|it| matches(it)).map(|it| it.info.id.name.clone()).collect()
        };
        let failed = self.takeover.voters().failed.iter().filter(|_| is_quorum);
        let delayed = self.delayed_stop(child);
        let busy = delayed.filter(|(_, it)| matches!(it, StopDelay::Busy | StopDelay::Request));
        Some(Explanation {
            on_probation: names(|member| member.failures.probation),
            forgotten: names(|member| member.is_forgotten),
            failed_members: failed.cloned().collect(),
            child: info,
            owner: chosen.cloned(),
            placement: self.balance().placement_reasons(id, child),
            order: order.into_iter().map(|candidate| candidate.name().clone()).collect(),
            excluded: excluded.collect(),
            rejected: self.rejecting_members(child),
            busy_on: busy.and_then(|(holder, _)| self.members.name(holder)).cloned(),
            alarm_at_ms: child.latest_alarm().at.map(WallTime::as_millis),
            stop_delay: delayed.map(|(_, delay)| delay),
            held_up_by: self.delaying_siblings(id, delayed),
            reports,
            history: child
                .detail()
                .history
                .iter()
                .map(|(wall, what)| format!("{} ms: {what}", wall.as_millis()))
                .collect(),
        })
    }

    /// Returns the children for which a delayed stop waits, if its reason is the group.
    fn delaying_siblings(
        &self,
        id: &ChildId,
        delayed: Option<(BootId, StopDelay)>,
    ) -> Vec<ChildId> {
        let Some((own_holder, StopDelay::Group)) = delayed else { return Vec::new() };
        let has_owner = |id| self.children.get(id).and_then(Child::owner).is_some();

        let mut siblings = Vec::new();
        for (sibling, condition) in self.disruptions.groups.siblings(id) {
            let is_delaying = match condition {
                Condition::Down | Condition::Ready { is_announced: true, .. } => true,
                // A child that no other member can run also waits for the moves that have yet to begin.
                Condition::Ready { holder, .. } => {
                    holder == own_holder && !has_owner(id) && has_owner(sibling)
                }
            };
            if is_delaying {
                siblings.push(sibling.clone());
            }
        }

        siblings.sort_unstable();
        siblings.truncate(MOST_SIBLINGS);
        siblings
    }

    fn plan_leave(&self, name: &MemberName) -> Option<LeavePlan> {
        let boot = self.members.by_name(name)?.info.id.boot;
        let mut plan = LeavePlan {
            member: name.clone(),
            moves: Vec::new(),
            unplaceable: Vec::new(),
            costs: BTreeMap::new(),
        };
        let balanced = self.balance().preview_drain(boot);
        for id in self.children.owned_by(boot) {
            let Some(child) = self.children.get(&id).filter(|it| it.suspension().is_none()) else {
                continue;
            };
            let cost = child.live_spec().map(|(spec, _)| cost_in(&spec.labels));
            plan.costs.extend(cost.filter(|cost| *cost > 1).map(|cost| (id.clone(), cost)));

            if let Some(next) = balanced.get(&id).and_then(|next| self.members.name(*next)) {
                plan.moves.push((id, next.clone()));
                continue;
            }

            let others: Vec<_> = child
                .pool
                .into_iter()
                .flat_map(|pool| self.children.pools.candidates(pool))
                .filter(|(other, _)| *other != boot && !child.is_rejected_by(*other))
                .map(|(_, candidate)| candidate)
                .collect();
            match owner(ChildKey::new(id.as_str()), &others) {
                Some(next) => plan.moves.push((id.clone(), next.name().clone())),
                None => plan.unplaceable.push(id.clone()),
            }
        }
        Some(plan)
    }
}

fn phase_name(phase: &ReportPhase) -> String {
    match phase {
        ReportPhase::Starting => "starting".to_owned(),
        ReportPhase::Running => "running".to_owned(),
        ReportPhase::Stopping => "stopping".to_owned(),
        ReportPhase::Moving { to } => format!("moving to {to}"),
        ReportPhase::Backoff { .. } => "backoff".to_owned(),
        ReportPhase::Quarantined { .. } => "quarantined".to_owned(),
        ReportPhase::Stuck => "stuck".to_owned(),
        ReportPhase::Released { .. } => "released".to_owned(),
        ReportPhase::Done => "done".to_owned(),
    }
}
