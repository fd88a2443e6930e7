//! Which members may own which children.
//!
//! Each distinct demand (kind, required labels, and what members allow of the kind) is kept once with
//! its list of eligible members, so that a change of the view costs a pass over demands, not over
//! children x members.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    sync::Arc,
};

use super::{members::Members, only::Allowed};
use crate::{
    id::{BootId, Kind, MemberName},
    placement::{Candidate, ChildKey, Keys, Lanes, MemberKey, RoughScore, precedes, score},
    spec::{ChildSpec, Labels},
};

/// A demand's place in [`Pools`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::node) struct PoolId(NonZeroU32);

impl PoolId {
    /// Memory ends long before the numbers do.
    fn at(place: usize) -> Self {
        Self(NonZeroU32::MIN.saturating_add(u32::try_from(place).unwrap_or(u32::MAX)))
    }

    const fn place(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// All demands and who meets them.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Pools {
    all: Vec<Pool>,
    index: BTreeMap<Demand, PoolId>,
    /// All that members ever allowed: children of one kind differ in no other value (R28).
    allowed: Allowed,
    lanes: Lanes,
}

/// What members are chosen by: kind, labels, and the values that some members allow.
type Demand = (Kind, Labels, Vec<Option<String>>);

#[derive(Debug, Clone)]
struct Pool {
    /// A spec with this demand, to ask members about.
    example: ChildSpec,
    eligible: BTreeMap<BootId, Eligible>,
    /// The same by their weight: among equals the score alone decides.
    ranks: BTreeMap<u16, Rank>,
}

/// Members of one weight, by name and then boot id: the order among those of equal scores.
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

    /// Answers whether it was there.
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
    /// Shared with the children that it owns.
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
    /// The pool of members for `spec`.
    pub(super) fn intern(&mut self, spec: &ChildSpec, members: &Members) -> PoolId {
        let class = self.allowed.class(spec);
        let demand = (spec.kind.clone(), spec.placement.require.clone(), class);
        if let Some(id) = self.index.get(&demand) {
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
        self.index.insert(demand, id);
        id
    }

    /// Takes note of what a member allows; answers the kinds whose children may be in other pools now.
    pub(super) fn learn(&mut self, boot: BootId, members: &Members) -> BTreeSet<Kind> {
        let member = members.get(boot);
        member.map(|member| self.allowed.extend(&member.allowed)).unwrap_or_default()
    }

    /// Takes a change of one member; answers whether it lost or gained anything.
    pub(super) fn update(&mut self, boot: BootId, members: &Members) -> Shift {
        let mut shift = Shift::default();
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

    /// The owner of a child of this pool.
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

    /// A member of this pool as its children hold it, and the score of this one on it.
    pub(super) fn seat(
        &self,
        pool: PoolId,
        child: ChildKey,
        owner: BootId,
    ) -> Option<(Arc<BootId>, RoughScore)> {
        let owner = self.all.get(pool.place())?.eligible.get(&owner)?;
        Some((Arc::clone(&owner.boot), RoughScore::of(score(child, owner.key))))
    }

    /// Whether `boot` takes the child from `owner`, on which it has that score.
    pub(super) fn takes(
        &self,
        pool: PoolId,
        child: ChildKey,
        boot: BootId,
        owner: Option<(BootId, RoughScore)>,
    ) -> bool {
        let Some(newcomer) = self.candidate(pool, boot) else { return false };
        let Some((holder, held)) = owner else { return true };
        let offered = RoughScore::of(score(child, newcomer.key()));
        // Among members of one weight the owner need not be looked up.
        if offered != held && self.all.get(pool.place()).is_some_and(|it| it.ranks.len() == 1) {
            return offered > held;
        }
        match self.candidate(pool, holder) {
            // Two starts of one name are equal to placement; the lower boot id is first, as in `owner`.
            Some(owner) if boot < holder => !precedes(child, &owner, &newcomer),
            Some(owner) => precedes(child, &newcomer, &owner),
            None => true,
        }
    }

    pub(in crate::node) fn is_eligible(&self, pool: PoolId, boot: BootId) -> bool {
        self.candidate(pool, boot).is_some()
    }

    /// The eligible members with what placement needs of them.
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
}

/// What one member lost and gained over all pools.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Shift {
    pub(super) lost: bool,
    /// Its key, and how many times as much as another it weighs at most.
    pub(super) gained: Option<(MemberKey, u16)>,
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
