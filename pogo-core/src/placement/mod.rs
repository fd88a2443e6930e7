//! Placement of children on members by rendezvous hashing.
//!
//! Each member has a score for each child, and the best score wins. All members compute the same
//! owner without communicating. When a member leaves, only its own children move. When a member
//! joins, children move only to it. Failover therefore needs no agreement, and two duplicate
//! instances can be ranked without knowing the other members.
//!
//! The function ("placement v1") is frozen, because members of different versions must agree on it.
//! It uses only integer arithmetic. The caller filters out ineligible members (by kind, labels or
//! draining) beforehand.
//!
//! ```
//! use pogo_core::{id::MemberName, placement::{Candidate, ChildKey, owner}};
//!
//! let a = MemberName::new("node-a")?;
//! let b = MemberName::new("node-b")?;
//! let candidates = [Candidate::new(&a, 1), Candidate::new(&b, 1)];
//! let owner = owner(ChildKey::new("worker:0"), &candidates);
//! assert_eq!(owner.map(|candidate| candidate.name()), Some(&a));
//! # Ok::<(), pogo_core::id::IdError>(())
//! ```

mod budget;
mod bulk;
mod child_cost;
mod keys;
mod max_load;
pub(crate) mod rules;
mod score;
mod weight;

use std::cmp::Ordering;

use crate::id::MemberName;

pub use self::{
    budget::disruption_budget,
    bulk::Lanes,
    child_cost::{COST_LABEL, cost_in},
    keys::Keys,
    max_load::{MaxLoad, MaxLoadError},
    score::{ChildKey, MemberKey, RoughScore, score},
    weight::cost,
};

/// The name and weight of a member that is eligible to own children.
///
/// Candidates must have distinct names. A candidate with weight 0 ranks last and is never chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate<'a> {
    name: &'a MemberName,
    key: MemberKey,
    weight: u16,
}

impl<'a> Candidate<'a> {
    /// Creates a candidate. This hashes the name, so reuse the result for many children.
    pub fn new(name: &'a MemberName, weight: u16) -> Self {
        Self { name, key: MemberKey::new(name.as_str()), weight }
    }

    /// Creates a candidate from a precomputed hash of its name.
    pub(crate) const fn with_key(name: &'a MemberName, key: MemberKey, weight: u16) -> Self {
        Self { name, key, weight }
    }

    /// Returns the member's name.
    pub const fn name(&self) -> &'a MemberName {
        self.name
    }

    /// Returns the hash of the member's name.
    pub const fn key(&self) -> MemberKey {
        self.key
    }
}

/// Returns whether `a` ranks ahead of `b` for this child. A new member takes over exactly those
/// children for which it ranks ahead of the owner.
pub fn precedes(child: ChildKey, a: &Candidate<'_>, b: &Candidate<'_>) -> bool {
    Scored::new(child, a).order(&Scored::new(child, b)).is_lt()
}

/// Returns the top-ranked candidate for this child, or `None` if none has a positive weight.
pub fn owner<'c, 'a: 'c>(
    child: ChildKey,
    candidates: impl IntoIterator<Item = &'c Candidate<'a>>,
) -> Option<&'c Candidate<'a>> {
    scored_candidates(child, candidates).min_by(Scored::order).map(|scored| scored.candidate)
}

/// Ranks the candidates for this child, owner first. Candidates with weight 0 are omitted.
pub fn ranked<'c, 'a: 'c>(
    child: ChildKey,
    candidates: impl IntoIterator<Item = &'c Candidate<'a>>,
) -> Vec<&'c Candidate<'a>> {
    let mut scored_candidates: Vec<_> = scored_candidates(child, candidates).collect();
    scored_candidates.sort_unstable_by(Scored::order);
    scored_candidates.into_iter().map(|scored| scored.candidate).collect()
}

fn scored_candidates<'c, 'a: 'c>(
    child: ChildKey,
    candidates: impl IntoIterator<Item = &'c Candidate<'a>>,
) -> impl Iterator<Item = Scored<'c, 'a>> {
    let eligible = candidates.into_iter().filter(|candidate| candidate.weight > 0);
    eligible.map(move |candidate| Scored::new(child, candidate))
}

/// A candidate with its score for one child.
struct Scored<'c, 'a> {
    score: u32,
    candidate: &'c Candidate<'a>,
}

impl<'c, 'a> Scored<'c, 'a> {
    fn new(child: ChildKey, candidate: &'c Candidate<'a>) -> Self {
        Self { score: score(child, candidate.key), candidate }
    }

    /// Returns `Less` if `self` ranks first.
    fn order(&self, other: &Self) -> Ordering {
        let own_weight = self.candidate.weight;
        let other_weight = other.candidate.weight;

        let by_score = if own_weight == other_weight {
            // Cost strictly decreases with score, so equal weights need no logarithm.
            other.score.cmp(&self.score)
        } else if own_weight == 0 || other_weight == 0 {
            // A candidate with weight 0 ranks last, whatever its score.
            other_weight.cmp(&own_weight)
        } else {
            // Compare cost / weight by cross-multiplying, because division would round.
            let own_cost = u128::from(cost(self.score)) * u128::from(other_weight);
            let other_cost = u128::from(cost(other.score)) * u128::from(own_weight);
            own_cost.cmp(&other_cost)
        };

        // Names are distinct, so every member breaks a tie in the same way.
        by_score.then_with(|| self.candidate.name.cmp(other.candidate.name))
    }
}

#[cfg(test)]
mod tests;
