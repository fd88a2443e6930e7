//! Keyed randomness: each value depends only on the seed and a key, not on earlier draws.
//!
//! Removing an operation from a plan therefore changes no other draw. This keeps a failing plan
//! failing while it is shrunk, and makes runs reproducible (invariant S19).

use std::{cell::RefCell, time::Duration};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The size of the stack buffer for a key, in bytes. Longer keys allocate.
const KEY: usize = 64;

/// A stateless random number generator for one run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Draws {
    seed: u64,
}

impl Draws {
    /// Creates a generator for `seed`.
    pub const fn new(seed: u64) -> Self {
        Self { seed }
    }

    /// Returns 64 random bits determined by `purpose`, `entity` and `counter`.
    #[inline]
    pub fn bits(&self, purpose: &str, entity: &str, counter: u64) -> u64 {
        let parts = [purpose.as_bytes(), &[0], entity.as_bytes(), &[0], &counter.to_le_bytes()];
        let mut space = [0; KEY];
        let bits = match join(&mut space, parts) {
            Some(key) => xxh3_64_with_seed(key, self.seed),
            None => xxh3_64_with_seed(&parts.concat(), self.seed),
        };
        LOG.with_borrow_mut(|log| {
            if let Some(log) = log {
                log.take(bits, || format!("{purpose} of {entity:?}, number {counter}"));
            }
        });
        bits
    }

    /// Returns a random number below `bound`, or 0 if `bound` is 0.
    #[inline]
    pub fn below(&self, purpose: &str, entity: &str, counter: u64, bound: u64) -> u64 {
        if bound == 0 {
            return 0;
        }
        let wide = u128::from(self.bits(purpose, entity, counter)) * u128::from(bound);
        u64::try_from(wide >> 64).unwrap_or(0)
    }

    /// Returns `true` with probability `per_mille / 1000`.
    #[inline]
    pub fn chance(&self, purpose: &str, entity: &str, counter: u64, per_mille: u32) -> bool {
        per_mille > 0 && self.below(purpose, entity, counter, 1000) < u64::from(per_mille)
    }

    /// Returns an exponentially distributed duration, capped at ten times `mean`.
    #[inline]
    pub fn exponential(
        &self,
        purpose: &str,
        entity: &str,
        counter: u64,
        mean: Duration,
    ) -> Duration {
        let nanos = u64::try_from(mean.as_nanos()).unwrap_or(u64::MAX);
        let drawn = u128::from(nanos) * u128::from(minus_ln(self.bits(purpose, entity, counter)));
        let most = u128::from(nanos) * 10;
        Duration::from_nanos(u64::try_from((drawn >> 16).min(most)).unwrap_or(u64::MAX))
    }
}

/// Concatenates `parts` into `space`. Returns `None` if they do not fit.
fn join<'a>(space: &'a mut [u8; KEY], parts: [&[u8]; 5]) -> Option<&'a [u8]> {
    let mut end = 0;
    for part in parts {
        space.get_mut(end..end + part.len())?.copy_from_slice(part);
        end += part.len();
    }
    space.get(..end)
}

thread_local! {
    /// Records this thread's random draws while two runs are compared.
    ///
    /// The log never affects a run. It is thread-local so that callers need not pass it around.
    static LOG: RefCell<Option<Log>> = const { RefCell::new(None) };
}

/// The random values of a first run, and the first mismatch in a second run.
#[derive(Debug, Default)]
struct Log {
    drawn: Vec<u64>,
    /// The second run's position in `drawn`, or `None` during the first run.
    at: Option<usize>,
    differs: Option<String>,
}

impl Log {
    fn take(&mut self, bits: u64, name: impl Fn() -> String) {
        let Some(at) = &mut self.at else {
            self.drawn.push(bits);
            return;
        };
        if self.differs.is_none() && self.drawn.get(*at) != Some(&bits) {
            self.differs = Some(format!("draw {at}: {}", name()));
        }
        *at += 1;
    }
}

/// Calls `run` twice and describes the first random draw that differs, if any.
pub fn first_difference(mut run: impl FnMut()) -> Option<String> {
    LOG.set(Some(Log::default()));
    run();
    LOG.with_borrow_mut(|log| log.as_mut().map(|log| log.at = Some(0)));
    run();
    LOG.take().and_then(|log| log.differs)
}

/// Approximates `-ln(bits / 2^64)` in units of 1/65536.
///
/// Integer arithmetic gives the same result on every platform. Linear interpolation between powers
/// of two is accurate enough for delays.
fn minus_ln(bits: u64) -> u64 {
    let zeros = bits.leading_zeros();
    let mantissa = bits.checked_shl(zeros).unwrap_or(1 << 63) << 1;
    let fraction = 65_536 - (mantissa >> 48);
    let log2 = (u64::from(zeros) << 16) + fraction;
    (log2 * 45_426) >> 16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_depend_on_their_key_alone() {
        let draws = Draws::new(7);
        assert_eq!(draws.bits("delay", "a", 1), Draws::new(7).bits("delay", "a", 1));
        assert_ne!(draws.bits("delay", "a", 1), draws.bits("delay", "a", 2));
        assert_ne!(draws.bits("delay", "a", 1), draws.bits("delay", "b", 1));
        assert_ne!(draws.bits("delay", "a", 1), Draws::new(8).bits("delay", "a", 1));
        assert_ne!(draws.bits("ab", "c", 1), draws.bits("a", "bc", 1));
        let long = "a".repeat(KEY);
        assert_ne!(draws.bits(&long, "", 1), draws.bits(&long, "", 2));
    }

    #[test]
    fn first_draw_that_differs_between_two_runs_is_named() {
        let draws = Draws::new(1);
        let mut runs = 0;
        let differs = first_difference(|| {
            runs += 1;
            draws.bits("delay", "a", 1);
            draws.bits("delay", if runs == 2 { "b" } else { "a" }, 2);
            draws.bits("delay", "a", 3);
        });
        assert_eq!(differs.as_deref(), Some("draw 1: delay of \"b\", number 2"));
        assert_eq!(first_difference(|| assert_ne!(draws.bits("delay", "a", 1), 0)), None);
    }

    #[test]
    fn exponential_has_its_mean_and_its_bound() {
        let draws = Draws::new(3);
        let mean = Duration::from_millis(10);
        let all: Vec<_> = (0..10_000).map(|n| draws.exponential("d", "e", n, mean)).collect();
        let average = all.iter().sum::<Duration>() / 10_000;
        assert!((9_000..11_500).contains(&average.as_micros()), "{average:?}");
        assert!(all.iter().all(|drawn| *drawn <= mean * 10));
        assert_eq!(draws.below("d", "e", 0, 0), 0);
    }
}
