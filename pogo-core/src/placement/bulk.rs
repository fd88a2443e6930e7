//! Many scores at once: one child on many members, and many children on one member.
//!
//! Each loop is written once, in safe code, and compiled for several kinds of processors. So they cannot differ in
//! their answers, and all that is unsafe is to call one that the processor does not have.

use super::{
    ChildKey, Keys, MemberKey, RoughScore,
    score::{halves, score_of_halves},
};

/// Scores that are taken without a branch between them.
const BLOCK: usize = 64;

/// A set of instructions that this processor has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
    /// The widest.
    fn default() -> Self {
        Self::all().last().unwrap_or(Self(Set::Plain))
    }
}

impl Lanes {
    /// All that this processor has, the plain one first and the widest last.
    pub fn all() -> impl Iterator<Item = Self> {
        let sets = [
            (Set::Plain, true),
            #[cfg(target_arch = "x86_64")]
            (Set::Avx2, is_x86_feature_detected!("avx2")),
            #[cfg(target_arch = "x86_64")]
            (Set::Avx512, is_x86_feature_detected!("avx512f")),
        ];
        sets.into_iter().filter_map(|(set, is_there)| is_there.then_some(Self(set)))
    }

    /// `plain`, `avx2` or `avx512`.
    pub const fn name(self) -> &'static str {
        match self.0 {
            Set::Plain => "plain",
            #[cfg(target_arch = "x86_64")]
            Set::Avx2 => "avx2",
            #[cfg(target_arch = "x86_64")]
            Set::Avx512 => "avx512",
        }
    }

    /// The place of the member with the highest score for `child`; of equal ones the first.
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

    /// The places of the children that `newcomer` may take from their owners, whose `scores` for them are given:
    /// all that it does take, and few others. It weighs at most `times` as much as any of those.
    pub fn contested(
        self,
        newcomer: MemberKey,
        times: u16,
        children: &Keys<ChildKey>,
        scores: &[RoughScore],
    ) -> Vec<usize> {
        // As fractions it needs a score above s^times, which is at least 1 - times (1 - s). Twice that distance
        // leaves room for the roundings of the logarithm.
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
                let mut places = Vec::new();
                let blocks = children.blocks(BLOCK).zip(scores.chunks(BLOCK));
                for (number, ((low, high), scores)) in blocks.enumerate() {
                    let mut marks = [false; BLOCK];
                    for (mark, child) in marks.iter_mut().zip(low.iter().zip(high).zip(scores)) {
                        *mark = is_contested(child);
                    }
                    if marks != [false; BLOCK] {
                        let marked = (number * BLOCK..).zip(marks);
                        places.extend(marked.filter_map(|(place, mark)| mark.then_some(place)));
                    }
                }
                places
            },
        )
    }

    /// Runs `work`, compiled for these instructions as far as it is inlined. For few `scores` they are not worth it:
    /// many processors lower their clock for a while after the first wide one.
    #[cfg_attr(target_arch = "x86_64", expect(unsafe_code, reason = "chosen at run time"))]
    fn run<T>(self, scores: usize, work: impl FnOnce() -> T) -> T {
        match if scores < BLOCK { Set::Plain } else { self.0 } {
            Set::Plain => work(),
            // SAFETY: `with_avx2` asks for nothing but AVX2, and `all` alone makes this value, having detected that.
            #[cfg(target_arch = "x86_64")]
            Set::Avx2 => unsafe { with_avx2(work) },
            // SAFETY: likewise, of AVX-512F.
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
        fn every_width_names_the_first_of_the_highest(child: u64, count in 0..300_usize, names in 1..300_usize) {
            let child = ChildKey::from_raw(child);
            let members: Vec<_> = (0..count).map(|n| MemberKey::new(&format!("m{}", n % names))).collect();
            let first = (0..count).min_by_key(|place| Reverse(score(child, members[*place])));
            for lanes in Lanes::all() {
                assert_eq!(lanes.highest(child, &members.iter().copied().collect()), first, "{}", lanes.name());
            }
        }

        #[test]
        fn every_width_finds_all_that_a_newcomer_takes(
            seed: u32,
            count in 0..1000_usize,
            weights in (proptest::prop_oneof![4 => 1..20_u16, 1 => 1_u16..], 1..5_u16),
        ) {
            let names = ["new", "old"].map(|name| MemberName::new(name).unwrap());
            let (new, old) = (Candidate::new(&names[0], weights.0), Candidate::new(&names[1], weights.1));
            let children: Vec<_> = (0..count).map(|n| ChildKey::new(&format!("{seed}/{n}"))).collect();
            let on = |member| children.iter().map(|child| RoughScore::of(score(*child, member))).collect::<Vec<_>>();
            let (scores, offered) = (on(old.key()), on(new.key()));
            let taken: Vec<_> = (0..count).filter(|at| precedes(children[*at], &new, &old)).collect();
            let children = children.into_iter().collect();
            let times = weights.0.div_ceil(weights.1);
            let plain = Lanes(Set::Plain).contested(new.key(), times, &children, &scores);
            assert!(taken.iter().all(|place| plain.binary_search(place).is_ok()));
            assert!(times > 1 || plain.iter().all(|place| offered[*place] >= scores[*place]));
            for lanes in Lanes::all() {
                assert_eq!(lanes.contested(new.key(), times, &children, &scores), plain);
            }
        }
    }
}
