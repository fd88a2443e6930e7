//! The mode in which entities run, which follows from their code and from the settings of the members (R38).

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
};

use crate::{
    history::Entry,
    node::{EntityMode, register::Desired},
    record::Record,
};
use crate::{
    id::{ChildId, Kind},
    node::{Config, Inspect, Node, child::Child, cluster::Session, takeover::Voters},
    spec::{ChildSpec, Exclusivity, Resolution},
};

/// Returns the kinds of this member that can fork, although their code does not ask for that.
pub(in crate::node) fn forking_kinds(config: &Config, session: &Session) -> BTreeSet<Kind> {
    let Some(backend) = &session.capabilities else { return BTreeSet::new() };
    let unasked = config
        .entities
        .iter()
        .filter(|(kind, it)| config.is_gated(kind) && it.exclusivity.is_none());
    unasked.filter(|(_, it)| config.may_fork(**it, backend)).map(|(kind, _)| kind.clone()).collect()
}

/// Returns the modes that this member's code and URL name for its kinds of entities.
pub(in crate::node) fn own_modes(
    config: &Config,
    session: &Session,
) -> BTreeMap<Kind, Exclusivity> {
    let mode = |entity| config.mode_of(entity, session.configured_quorum());
    config.entities.iter().filter_map(|(kind, it)| Some((kind.clone(), mode(*it)?))).collect()
}

/// Gives a spec that names no mode the mode of its kind of entity, if there is one.
pub(in crate::node) fn resolve(node: &Node, mut spec: ChildSpec) -> ChildSpec {
    if spec.exclusivity.is_none() {
        spec.resolution = Resolution(implied_mode(node, &spec));
    }
    spec
}

/// Returns the mode of a child whose `spec` names none, or `None` for the scope's default.
pub(in crate::node) fn implied_mode(node: &Node, spec: &ChildSpec) -> Option<Exclusivity> {
    if let Some(argument) = node.config.strict_arguments.get(&spec.kind) {
        if spec.args.text(argument).is_none() || spec.fits(Exclusivity::Strict).is_err() {
            return None;
        }
        if node.session.capabilities.is_some() && node.strict_limitation().is_none() {
            return Some(Exclusivity::Strict);
        }
    }

    let of_kind = mode_of_kind(node, &spec.kind);
    let live = node.children.get(&spec.id).and_then(Child::live_spec);

    // A replacement must not change the mode, because it does not copy the state to all voters (R39).
    match live.filter(|(live, _)| live.kind == spec.kind) {
        Some((live, _)) if of_kind.is_some() || live.exclusivity.is_none() => {
            live.resolved_exclusivity()
        }
        Some(_) | None => of_kind,
    }
}

/// Returns the mode of a new entity of `kind`. If this member lacks the kind, the members that run it decide.
fn mode_of_kind(node: &Node, kind: &Kind) -> Option<Exclusivity> {
    if let Some(entity) = node.config.entities.get(kind) {
        return node.config.mode_of(*entity, cluster_quorum(node));
    }

    let mut records = node.members.iter().filter_map(|it| it.record.as_deref());
    let (mode, configured) = records.find_map(|it| Some((*it.modes.get(kind)?, it.quorum)))?;

    // A member publishes the size in its URL, which may not apply yet.
    let quorum = |size| Exclusivity::Quorum { size };
    let is_from_url = configured.map(quorum) == Some(mode);
    Some(cluster_quorum(node).filter(|_| is_from_url).map_or(mode, quorum))
}

/// Returns the quorum size of new entities. A larger size applies once all voters have it, and a smaller one once the
/// surplus voters have left (R39).
pub(in crate::node) fn cluster_quorum(node: &Node) -> Option<NonZeroU32> {
    if let Some(size) = node.session.listed_quorum() {
        return Some(size);
    }
    // Without a list of voters, the sizes that they publish decide.
    let published = node.members.voters().filter_map(|it| it.record.as_ref()?.quorum);
    let size = published.min().or_else(|| node.session.configured_quorum())?;
    let voters = Voters { live: node.members.voters().count(), ..node.takeover.voters().clone() };
    let in_use = node.takeover.quorum_sizes().max();
    if voters.live < size.get() as usize && in_use.is_some_and(|it| it < size) {
        // The last voter with the smaller size is being restarted.
        return in_use;
    }
    let larger = node.takeover.quorum_sizes().filter(|it| *it > size);
    Some([size].into_iter().chain(larger).find(|it| voters.obstacle(*it).is_none()).unwrap_or(size))
}

impl Inspect<'_> {
    /// Returns a notice for operators if a partition could fork entities whose code does not accept that.
    pub fn fork_notice(&self) -> Option<String> {
        let members = &self.node().members;
        let records = members.iter().filter_map(|it| it.record.as_deref());
        let kinds: BTreeSet<_> = records.flat_map(|it| &it.may_fork).map(Kind::as_str).collect();
        (members.serving().nth(1).is_some() && !kinds.is_empty()).then(|| {
            format!(
                "a network partition can fork the entities of these kinds and lose acknowledged writes: {}; add \
                 `quorum=N` to each member's URL (2 for three members), or accept forks with `Consistency::Available`",
                Vec::from_iter(kinds).join(", ")
            )
        })
    }

    /// Returns the kinds that this member or another one runs as entities.
    pub fn entity_kinds(&self) -> BTreeSet<Kind> {
        let records = self.node().members.iter().filter_map(|it| it.record.as_deref());
        records
            .flat_map(|it| &it.entities)
            .chain(self.node().config.entities.keys())
            .cloned()
            .collect()
    }

    /// Returns whether `id` is an entity. If the child is unknown here, its id decides.
    pub fn is_entity(self, id: &ChildId) -> bool {
        let spec = self.node().children.get(id).and_then(Child::live_spec);
        self.entity_kinds().iter().any(|kind| match spec {
            Some((spec, _)) => spec.kind == *kind,
            None => id.as_str().strip_prefix(kind.as_str()).is_some_and(|it| it.starts_with('/')),
        })
    }

    /// Returns whether the child is an entity, or a call has created it and no live member runs its kind.
    pub(in crate::node) fn may_be_entity(self, id: &ChildId) -> bool {
        let node = self.node();
        let on_demand = node.children.get(id).filter(|it| it.activation().is_on_demand);
        let is_unknown = |spec: &ChildSpec| !node.members.iter().any(|it| it.offers(&spec.kind));
        self.is_entity(id)
            || on_demand.and_then(Child::live_spec).is_some_and(|it| is_unknown(it.0))
    }
}

impl Inspect<'_> {
    /// Returns whether a call has created the child, which may therefore go idle and wake at any time.
    pub fn is_on_demand(self, id: &ChildId) -> bool {
        self.node().children.get(id).is_some_and(|child| child.activation().is_on_demand)
    }

    /// Returns whether this member has read the settings of the others, if they can affect the mode of an entity.
    pub fn knows_entity_modes(self) -> bool {
        self.has_store() || self.node().session.is_live()
    }

    /// Returns whether this member has formed a cluster alone because its seeds did not respond, and has met no other since.
    pub const fn has_never_reached_cluster(self) -> bool {
        self.node().session.may_be_apart && self.node().members.most_seen() < 2
    }

    /// Returns the mode that the spec of a new entity names.
    pub fn mode_of_new(self, entity: EntityMode) -> Option<Exclusivity> {
        self.node().config.mode_of(entity, cluster_quorum(self.node()))
    }

    /// Returns the quorum that has every acknowledged write of such an entity, if the backend has several replicas.
    pub fn quorum_of(self, entity: EntityMode) -> Option<NonZeroU32> {
        let backend = self.node().session.capabilities.as_ref().filter(|it| it.quorum_records)?;
        match self.mode_of_new(entity).unwrap_or_else(|| self.node().config.exclusivity) {
            Exclusivity::Quorum { size } => Some(size),
            Exclusivity::Available | Exclusivity::Strict | Exclusivity::Singleton => {
                backend.primary_side
            }
        }
    }

    /// Returns whether the record `state` has the state of a child that is not known to have been stopped.
    pub fn is_live_state(self, id: &ChildId, state: &Record) -> bool {
        let child = self.node().children.get(id);
        let life = child.map_or_default(Child::life);
        !child.and_then(Child::desired).is_some_and(Desired::is_pruned)
            && Entry::read(state)
                .is_some_and(|it| it.has_state() && !life.excludes(it.history.life))
    }
}
