//! Vectorized scoring of one child against many members, and of many children against one member.
//!
//! Each loop is written once in safe code and compiled for several instruction sets, so all
//! variants give the same result. Only the dispatch to a variant is unsafe.

use super::{
    ChildKey, Keys, MemberKey, RoughScore,
    score::{halves, score_of_halves},
};

/// The number of scores computed in one branch-free block.
const BLOCK: usize = 64;

/// A SIMD instruction set that this CPU supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(alias = "simd")]
pub struct Lanes(Set);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Set {
    Plain,
    #[cfg(target_arch = "x86_64")]
    Avx2,
    #[cfg(target_arch = "x86_64")]
    Avx512,
}

impl Default for Lanes {
    /// Returns the widest supported instruction set.
    fn default() -> Self {
        Self::all().last().unwrap_or(Self(Set::Plain))
    }
}

impl Lanes {
    /// Returns all supported instruction sets, from the baseline to the widest.
    pub fn all() -> impl Iterator<Item = Self> {
        let sets = [
            (Set::Plain, true),
            #[cfg(target_arch = "x86_64")]
            (Set::Avx2, is_x86_feature_detected!("avx2")),
            #[cfg(target_arch = "x86_64")]
            (Set::Avx512, is_x86_feature_detected!("avx512f")),
        ];
        sets.into_iter().filter_map(|(set, is_supported)| is_supported.then_some(Self(set)))
    }

    /// Returns `plain`, `avx2` or `avx512`.
    pub const fn name(self) -> &'static str {
        match self.0 {
            Set::Plain => "plain",
            #[cfg(target_arch = "x86_64")]
            Set::Avx2 => "avx2",
            #[cfg(target_arch = "x86_64")]
            Set::Avx512 => "avx512",
        }
    }

    /// Returns the index of the member with the highest score for `child`. The first one wins a
    /// tie.
    pub fn highest(self, child: ChildKey, members: &Keys<MemberKey>) -> Option<usize> {
        let child = halves(child.raw());
        let score = move |(low, high): (&u32, &u32)| score_of_halves(child, (*low, *high));
        self.run(
            members.len(),
            #[inline(always)]
            || {
                let mut best = None;
                for (number, (low, high)) in members.blocks(BLOCK).enumerate() {
                    let top = low.iter().zip(high).fold(0, |top, member| score(member).max(top));
                    if best.is_none_or(|(best, _, _, _)| top > best) {
                        best = Some((top, number * BLOCK, low, high));
                    }
                }
                let (top, first, low, high) = best?;
                Some(first + low.iter().zip(high).position(|member| score(member) == top)?)
            },
        )
    }

    /// Returns the indices of children that may move to `newcomer`, given their current owners'
    /// `scores`. The result has a few false positives and no false negatives.
    ///
    /// `times` is an upper bound on the ratio of the newcomer's weight to any owner's weight.
    pub fn contested(
        self,
        newcomer: MemberKey,
        times: u16,
        children: &Keys<ChildKey>,
        scores: &[RoughScore],
    ) -> Vec<usize> {
        // With scores as fractions, the newcomer must beat s^times, which is at least 1 - times
        // (1 - s). Doubling that distance allows for rounding in the logarithm.
        let shift = if times > 1 { (times - 1).ilog2() + 2 } else { 0 };
        let newcomer = halves(newcomer.0);
        let is_contested = move |((low, high), owners): ((&u32, &u32), &RoughScore)| {
            let offered = RoughScore::of(score_of_halves((*low, *high), newcomer));
            u32::from(!offered.0) >> shift <= u32::from(!owners.0)
        };
        self.run(
            children.len(),
            #[inline(always)]
            || {
                let mut indices = Vec::new();
                let blocks = children.blocks(BLOCK).zip(scores.chunks(BLOCK));
                for (number, ((low, high), scores)) in blocks.enumerate() {
                    let mut marks = [false; BLOCK];
                    for (mark, child) in marks.iter_mut().zip(low.iter().zip(high).zip(scores)) {
                        *mark = is_contested(child);
                    }
                    if marks != [false; BLOCK] {
                        let marked = (number * BLOCK..).zip(marks);
                        indices.extend(marked.filter_map(|(index, mark)| mark.then_some(index)));
                    }
                }
                indices
            },
        )
    }

    /// Runs `work`, which must be inlined to use this instruction set. Small inputs use the
    /// baseline, because wide instructions temporarily lower the clock speed of many CPUs.
    #[cfg_attr(target_arch = "x86_64", expect(unsafe_code, reason = "chosen at run time"))]
    fn run<T>(self, scores: usize, work: impl FnOnce() -> T) -> T {
        match if scores < BLOCK { Set::Plain } else { self.0 } {
            Set::Plain => work(),
            // SAFETY: `with_avx2` requires only AVX2. Only `all` creates `Set::Avx2`, after
            // detecting it.
            #[cfg(target_arch = "x86_64")]
            Set::Avx2 => unsafe { with_avx2(work) },
            // SAFETY: `with_avx512` requires only AVX-512F, which `all` detected in the same way.
            #[cfg(target_arch = "x86_64")]
            Set::Avx512 => unsafe { with_avx512(work) },
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn with_avx2<T>(work: impl FnOnce() -> T) -> T {
    work()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f")]
fn with_avx512<T>(work: impl FnOnce() -> T) -> T {
    work()
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use super::*;
    use crate::{
        id::MemberName,
        placement::{Candidate, precedes, score},
    };

    proptest::proptest! {
        #[test]
        fn every_instruction_set_finds_the_first_highest_score(child: u64, count in 0..300_usize, names in 1..300_usize) {
            let child = ChildKey::from_raw(child);
            let members: Vec<_> = (0..count).map(|n| MemberKey::new(&format!("m{}", n % names))).collect();
            let first = (0..count).min_by_key(|index| Reverse(score(child, members[*index])));
            for lanes in Lanes::all() {
                assert_eq!(lanes.highest(child, &members.iter().copied().collect()), first, "{}", lanes.name());
            }
        }

        #[test]
        fn every_instruction_set_finds_all_children_that_move(
            seed: u32,
            count in 0..1000_usize,
            weights in (proptest::prop_oneof![4 => 1..20_u16, 1 => 1_u16..], 1..5_u16),
        ) {
            let names = ["new", "old"].map(|name| MemberName::new(name).unwrap());
            let new = Candidate::new(&names[0], weights.0);
            let old = Candidate::new(&names[1], weights.1);
            let children: Vec<_> = (0..count).map(|n| ChildKey::new(&format!("{seed}/{n}"))).collect();
            let on = |member| children.iter().map(|child| RoughScore::of(score(*child, member))).collect::<Vec<_>>();
            let scores = on(old.key());
            let offered = on(new.key());
            let taken: Vec<_> = (0..count).filter(|at| precedes(children[*at], &new, &old)).collect();
            let children = children.into_iter().collect();
            let times = weights.0.div_ceil(weights.1);
            let plain = Lanes(Set::Plain).contested(new.key(), times, &children, &scores);
            assert!(taken.iter().all(|index| plain.binary_search(index).is_ok()));
            assert!(times > 1 || plain.iter().all(|index| offered[*index] >= scores[*index]));
            for lanes in Lanes::all() {
                assert_eq!(lanes.contested(new.key(), times, &children, &scores), plain);
            }
        }
    }
}
