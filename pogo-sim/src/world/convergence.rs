//! Checks convergence by applying the liveness invariants to each node's state.

use pogo_core::{
    id::{ChildId, MemberName},
    membership::MemberStatus,
    node::{ChildInfo, Inspect, Listing, Status},
    record::Stamp,
};

use super::World;
use crate::{
    invariant::{AGREEMENT, Allowance, Violation},
    plan::{BackendKind, Options},
    promise::RECOVERY,
    steady_state::{Known, Listed, NodeView, Rest},
};

/// A cached result that a desired child is not running. The full check is skipped while the inputs
/// to that result are unchanged.
#[derive(Debug)]
pub(super) struct Missing {
    child: ChildId,
    violation: Violation,
    inputs: CheckInputs,
}

/// The inputs that determine the convergence check's result for a child with no instance.
#[derive(Debug, PartialEq, Eq)]
struct CheckInputs {
    /// The hash of the view on which all nodes agree.
    view: u64,
    views: Vec<ChildView>,
    changes: usize,
    failures: Option<u32>,
    strikes: usize,
    is_suspect: bool,
}

/// One node's listing, record and owner for the child.
#[derive(Debug, PartialEq, Eq)]
struct ChildView {
    host: MemberName,
    listed: Option<ChildInfo>,
    record: Option<(Stamp, bool)>,
    owner: Option<MemberName>,
}

impl Missing {
    fn of(violation: &Violation, world: &World) -> Option<Self> {
        let child = violation.child.clone()?;
        if violation.law != "L1 desired is running" {
            return None;
        }
        let inputs = CheckInputs::of(&child, world)?;
        Some(Self { child, violation: violation.clone(), inputs })
    }

    fn is_unchanged(&self, world: &World) -> bool {
        CheckInputs::of(&self.child, world).is_some_and(|inputs| inputs == self.inputs)
    }
}

impl CheckInputs {
    /// Collects the inputs, or returns `None` if the child has an instance and needs a full check.
    fn of(child: &ChildId, world: &World) -> Option<Self> {
        let picture = &world.picture;
        if !picture.of(child).is_empty() {
            return None;
        }
        let mut view = None;
        let mut views = Vec::new();
        for host in world.expected_hosts() {
            let Some((_, up)) = world.process(host) else { continue };
            let inspect = up.node.inspect();
            view.get_or_insert_with(|| inspect.view().digest);
            views.push(ChildView {
                host: host.clone(),
                listed: inspect.child(child),
                record: inspect.record(child),
                owner: inspect.owner(child).map(|owner| owner.name.clone()),
            });
        }
        Some(Self {
            view: view?,
            views,
            changes: world.oracle.changes(child).len(),
            failures: picture.failures.get(child).copied(),
            strikes: picture.strikes.get(child).map_or(0, std::collections::BTreeSet::len),
            is_suspect: world.oracle.suspects.contains(child),
        })
    }
}

impl World {
    pub(crate) fn check_converged(&mut self) -> Result<(), Violation> {
        if self.clients.is_retrying() {
            let what = "a client is still retrying its request".to_owned();
            return Err(Violation { law: "L6 answers", child: None, what });
        }
        self.clear_running_suspects();
        self.laws.may_rest(self.now, &self.picture, &self.oracle)?;
        self.check_operations_finished()?;
        self.check_holds_ended()?;
        self.check_sessions()?;
        self.check_hold_deadlines()?;
        self.check_digests()?;
        self.check_rebalanced()?;
        if let Some(missing) = self.missing.as_ref().filter(|it| it.is_unchanged(self)) {
            return Err(missing.violation.clone());
        }
        let claims = self.backend.store().map(|store| store.holders());
        let rest = Rest {
            claims,
            picture: &self.picture,
            oracle: &self.oracle,
            nodes: self.expected_hosts().filter_map(|name| self.node_view(name)).collect(),
        };
        let checked = self.laws.at_rest(self.now, &rest);
        self.missing = checked.as_ref().err().and_then(|violation| Missing::of(violation, self));
        checked?;
        self.check_collection()
    }

    /// Checks that the members also agree on the collected records, which [`Self::agreed_record`] omits (L3).
    fn check_collection(&self) -> Result<(), Violation> {
        let processes = self.expected_hosts().filter_map(|name| self.process(name));
        let mut digests = processes.map(|(_, up)| up.node.inspect().specs_digest());
        let Some(first) = digests.next() else { return Ok(()) };
        let allowances = Allowance::IndependentCollection.when(self.collects_independently());
        if self.laws.accepts(AGREEMENT, digests.all(|it| it == first), allowances) {
            return Ok(());
        }
        let what = "only some members have collected a record".to_owned();
        Err(Violation { law: AGREEMENT, child: None, what })
    }

    /// Checks that no child is still paused for a replacement of its state (R41).
    fn check_holds_ended(&self) -> Result<(), Violation> {
        let is_held = |id: &&ChildId| {
            let nodes = self.expected_hosts().filter_map(|it| self.process(it));
            let mut listed = nodes.filter_map(|(_, up)| up.node.inspect().child(id));
            listed.any(|it| it.status == Status::Paused && it.waits_for.is_some())
        };
        self.replaced.iter().find(is_held).map_or(Ok(()), |id| {
            let what = "the pause of a replacement has not ended".to_owned();
            Err(Violation { law: RECOVERY, child: Some(id.clone()), what })
        })
    }

    /// Checks that no node is still waiting to restore the groups or the load bound.
    fn check_rebalanced(&self) -> Result<(), Violation> {
        let is_waiting = |name: &&MemberName| {
            let Some(node) = self.process(name).map(|(_, up)| up.node.inspect()) else {
                return false;
            };
            // A release can last until its timeout, and its end can change the view and the loads (R21, R32).
            let is_paused = |id| node.child(id).is_some_and(|it| it.status == Status::Paused);
            let is_relevant = |id| is_paused(id) || self.options.balances(id);
            node.is_rebalancing()
                || self
                    .oracle
                    .children()
                    .any(|id| node.released_to(id).is_some() && is_relevant(id))
        };
        self.expected_hosts().find(is_waiting).map_or(Ok(()), |name| {
            let what = format!("{name} is still rebalancing");
            Err(Violation { law: RECOVERY, child: None, what })
        })
    }

    /// Compares the nodes' view and spec hashes, as a cheap test before the full comparison (L3).
    fn check_digests(&self) -> Result<(), Violation> {
        let ups = self.expected_hosts().filter_map(|name| Some((name, self.process(name)?.1)));
        let mut ups = ups.map(|(name, up)| (name, up.node.inspect()));
        let Some((first, one)) = ups.next() else { return Ok(()) };
        for (name, other) in ups {
            if other.view().digest != one.view().digest {
                let what = format!("the views of {first} and {name} differ");
                return Err(Violation { law: AGREEMENT, child: None, what });
            }
            if self.specs_digest(other) != self.specs_digest(one) {
                let differs = |child: &&ChildId| {
                    self.agreed_record(one, child) != self.agreed_record(other, child)
                };
                let child = self.oracle.children().find(differs).cloned();
                let what = format!("the specs of {first} and {name} differ");
                return Err(Violation { law: AGREEMENT, child, what });
            }
        }
        Ok(())
    }

    /// Returns whether only some members may have collected the record of an ended child. On gossip, each member keeps
    /// it until all peers that it knows of have it, including failed ones (R19).
    fn collects_independently(&self) -> bool {
        self.options.backend == BackendKind::Gossip
            && self.options.retention < Options::default().retention
    }

    /// Returns the spec record on which all members must agree.
    fn agreed_record(&self, node: Inspect<'_>, child: &ChildId) -> Option<(Stamp, bool)> {
        let collected = self.oracle.collected(child).filter(|_| self.collects_independently());
        node.record(child).filter(|(stamp, is_live)| *is_live || Some(*stamp) > collected)
    }

    /// Returns a digest of those records.
    fn specs_digest(&self, node: Inspect<'_>) -> u64 {
        if !self.collects_independently() {
            return node.specs_digest();
        }
        let stamps = self.oracle.children().filter_map(|child| self.agreed_record(node, child));
        stamps.fold(0, |digest, (it, _)| digest.wrapping_add(it.version.hlc ^ it.version.hash))
    }

    fn node_view(&self, name: &MemberName) -> Option<(MemberName, NodeView)> {
        let (_, up) = self.process(name)?;
        let inspect = up.node.inspect();
        let members = inspect.members();
        let active = members.iter().filter(|member| member.status == MemberStatus::Active);
        let children = inspect.children(Listing::Global);
        let told_else = up.observer.difference(&children, &members);
        let told_else = told_else.or_else(|| Some(up.node.check_counts().err()?.what));
        let children = children
            .into_iter()
            .map(|info| (info.id, Listed { member: info.member, status: info.status }));
        let known = self.oracle.children().map(|child| {
            let owner = inspect.owner(child).map(|owner| owner.name.clone());
            (child.clone(), Known { record: self.agreed_record(inspect, child), owner })
        });
        let view = NodeView {
            cordoned: active.clone().filter(|it| it.cordoned).map(|it| it.id.boot).collect(),
            members: active.map(|member| member.id.boot).collect(),
            view: inspect.view().digest,
            specs: self.specs_digest(inspect),
            children: children.collect(),
            known: known.collect(),
            told_else,
        };
        Some((name.clone(), view))
    }
}
