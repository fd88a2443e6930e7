//! Pools of members that are eligible for the same children.
//!
//! Children with the same requirements (kind, labels and allow-listed values) share one pool. A
//! membership change therefore checks each pool instead of each child.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    sync::Arc,
};

use super::{allow_list::Allowed, members::Members};
use crate::{
    id::{BootId, Kind, MemberName},
    placement::{Candidate, ChildKey, Keys, Lanes, MemberKey, RoughScore, precedes, score},
    spec::{ChildSpec, Labels},
};

/// The index of a pool in [`Pools`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::node) struct PoolId(NonZeroU32);

impl PoolId {
    /// Converts an index to an id. Memory would be exhausted long before this saturates.
    fn at(place: usize) -> Self {
        Self(NonZeroU32::MIN.saturating_add(u32::try_from(place).unwrap_or(u32::MAX)))
    }

    const fn place(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// The eligible members for each distinct set of requirements.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Pools {
    all: Vec<Pool>,
    index: BTreeMap<Requirements, PoolId>,
    /// The union of all allow-lists seen. No other argument value can affect eligibility (R28).
    allowed: Allowed,
    lanes: Lanes,
}

/// A child's placement requirements: kind, labels, allow-listed argument values, and whether it needs a voter.
type Requirements = (Kind, Labels, Vec<Option<String>>, bool);

#[derive(Debug, Clone)]
struct Pool {
    /// A representative spec, used to test whether a member is eligible.
    example: ChildSpec,
    eligible: BTreeMap<BootId, Eligible>,
    /// The eligible members grouped by weight. Within a group, the score alone decides.
    ranks: BTreeMap<u16, Rank>,
}

/// Members of equal weight, sorted by name and boot id to break ties between scores.
#[derive(Debug, Clone, Default)]
struct Rank {
    members: Vec<(MemberName, BootId)>,
    keys: Keys<MemberKey>,
}

impl Pool {
    fn add(&mut self, boot: BootId, member: Eligible) {
        let rank = self.ranks.entry(member.weight).or_default();
        let named = (member.name.clone(), boot);
        let place = rank.members.partition_point(|other| *other < named);
        rank.members.insert(place, named);
        rank.keys.insert(place, member.key);
        self.eligible.insert(boot, member);
    }

    /// Removes a member and returns whether it was in the pool.
    fn remove(&mut self, boot: BootId) -> bool {
        let Some(Eligible { name, weight, .. }) = self.eligible.remove(&boot) else { return false };
        if let Some(rank) = self.ranks.get_mut(&weight)
            && let Ok(place) = rank.members.binary_search(&(name, boot))
        {
            rank.members.remove(place);
            rank.keys.remove(place);
        }
        self.ranks.retain(|_, rank| !rank.members.is_empty());
        true
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Eligible {
    /// Shared with the children that this member owns, to save memory.
    boot: Arc<BootId>,
    name: MemberName,
    key: MemberKey,
    weight: u16,
}

impl Eligible {
    const fn candidate(&self) -> Candidate<'_> {
        Candidate::with_key(&self.name, self.key, self.weight)
    }
}

impl Pools {
    /// Returns the pool for `spec`, creating it if needed.
    pub(in crate::node) fn intern(&mut self, spec: &ChildSpec, members: &Members) -> PoolId {
        let class = self.allowed.class(spec);
        let requirements =
            (spec.kind.clone(), spec.placement.require.clone(), class, members.needs_voter(spec));
        if let Some(id) = self.index.get(&requirements) {
            return *id;
        }
        let id = PoolId::at(self.all.len());
        let mut pool =
            Pool { example: spec.clone(), eligible: BTreeMap::new(), ranks: BTreeMap::new() };
        for boot in members.boots() {
            if let Some(member) = eligible(spec, members, boot) {
                pool.add(boot, member);
            }
        }
        self.all.push(pool);
        self.index.insert(requirements, id);
        id
    }

    /// Records a member's allow-lists. Returns the kinds whose children may now belong to other
    /// pools.
    pub(in crate::node) fn learn(&mut self, boot: BootId, members: &Members) -> BTreeSet<Kind> {
        let member = members.get(boot);
        let kinds = member.map_or_default(|member| self.allowed.extend(&member.allowed));
        // If an example's value is now listed, it no longer represents the unlisted values.
        self.index.retain(|key, id| {
            let pool = self.all.get(id.place()).filter(|pool| kinds.contains(&pool.example.kind));
            pool.is_none_or(|pool| self.allowed.class(&pool.example) == key.2)
        });
        kinds
    }

    /// Updates every pool after a member changed, and returns how its eligibility changed.
    pub(in crate::node) fn update(&mut self, boot: BootId, members: &Members) -> EligibilityChange {
        let mut shift = EligibilityChange::default();
        for pool in &mut self.all {
            let now = eligible(&pool.example, members, boot);
            if pool.eligible.get(&boot) == now.as_ref() {
                continue;
            }
            shift.lost |= pool.remove(boot);
            if let Some(now) = now {
                let lightest = pool.ranks.keys().next().copied().unwrap_or(now.weight);
                shift.gained = shift.gained.max(Some((now.key, now.weight.div_ceil(lightest))));
                pool.add(boot, now);
            }
        }
        shift
    }

    /// Returns the member of the pool that placement chooses for a child.
    pub(in crate::node) fn owner(&self, pool: PoolId, child: ChildKey) -> Option<BootId> {
        let mut first: Option<(BootId, Candidate<'_>)> = None;
        for (weight, rank) in &self.all.get(pool.place())?.ranks {
            let place = self.lanes.highest(child, &rank.keys)?;
            let (name, boot) = rank.members.get(place)?;
            let candidate = Candidate::with_key(name, rank.keys.get(place)?, *weight);
            if first.is_none_or(|(_, first)| precedes(child, &candidate, &first)) {
                first = Some((*boot, candidate));
            }
        }
        first.map(|(boot, _)| boot)
    }

    /// Returns a pool member's shared boot id and its placement score for the child.
    pub(in crate::node) fn owner_and_score(
        &self,
        pool: PoolId,
        child: ChildKey,
        owner: BootId,
    ) -> Option<(Arc<BootId>, RoughScore)> {
        let owner = self.all.get(pool.place())?.eligible.get(&owner)?;
        Some((Arc::clone(&owner.boot), RoughScore::of(score(child, owner.key))))
    }

    /// Returns whether the member `boot` outranks the child's current owner, given with its score.
    pub(in crate::node) fn takes(
        &self,
        pool: PoolId,
        child: ChildKey,
        boot: BootId,
        owner: Option<(BootId, RoughScore)>,
    ) -> bool {
        let Some(newcomer) = self.candidate(pool, boot) else { return false };
        let Some((holder, held)) = owner else { return true };
        let offered = RoughScore::of(score(child, newcomer.key()));
        // If all weights are equal, comparing scores is enough.
        if offered != held && self.all.get(pool.place()).is_some_and(|it| it.ranks.len() == 1) {
            return offered > held;
        }
        match self.candidate(pool, holder) {
            // Two processes with the same name tie. The lower boot id wins, as in `owner`.
            Some(owner) if boot < holder => !precedes(child, &owner, &newcomer),
            Some(owner) => precedes(child, &newcomer, &owner),
            None => true,
        }
    }

    pub(in crate::node) fn is_eligible(&self, pool: PoolId, boot: BootId) -> bool {
        self.candidate(pool, boot).is_some()
    }

    /// Iterates over the pool's members as placement candidates.
    pub(in crate::node) fn candidates(
        &self,
        pool: PoolId,
    ) -> impl Iterator<Item = (BootId, Candidate<'_>)> {
        self.all
            .get(pool.place())
            .into_iter()
            .flat_map(|pool| &pool.eligible)
            .map(|(boot, it)| (*boot, it.candidate()))
    }

    fn candidate(&self, pool: PoolId, boot: BootId) -> Option<Candidate<'_>> {
        self.all.get(pool.place())?.eligible.get(&boot).map(Eligible::candidate)
    }

    /// Returns `chosen`, or the highest-ranked remaining member if `chosen` rejects the child.
    pub(in crate::node) fn unless_rejected(
        &self,
        pool: PoolId,
        key: ChildKey,
        chosen: BootId,
        is_rejected_by: impl Fn(BootId) -> bool,
    ) -> Option<BootId> {
        if !is_rejected_by(chosen) {
            return Some(chosen);
        }
        self.candidates(pool)
            .filter(|(boot, _)| !is_rejected_by(*boot))
            .reduce(|best, next| if precedes(key, &next.1, &best.1) { next } else { best })
            .map(|(boot, _)| boot)
    }
}

/// The change in one member's eligibility across all pools.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::node) struct EligibilityChange {
    pub(in crate::node) lost: bool,
    /// If the member joined a pool: its key, and an upper bound on the ratio of its weight to any
    /// other.
    pub(in crate::node) gained: Option<(MemberKey, u16)>,
}

fn eligible(spec: &ChildSpec, members: &Members, boot: BootId) -> Option<Eligible> {
    let member = members.get(boot)?;
    if !member.is_candidate() || member.mismatch(spec).is_some() {
        return None;
    }
    let name = member.info.id.name.clone();
    let key = MemberKey::new(name.as_str());
    Some(Eligible { boot: Arc::new(boot), name, key, weight: member.info.metadata.weight })
}
