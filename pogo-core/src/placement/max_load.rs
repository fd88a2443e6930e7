//! The bound on a member's load, relative to its weighted share of the children.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// The number of thousandths in a factor of 1.
const ONE: u32 = 1_000;

/// The factor by which a member may exceed its weighted share of the children.
///
/// It is stored and serialized in thousandths, so that all members compute the same limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u32")]
pub struct MaxLoad(u32);

/// A load bound is not a number from 1 to 100.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("max_load {}", Self::REASON)]
#[non_exhaustive]
pub struct MaxLoadError;

impl MaxLoadError {
    /// What a valid bound looks like.
    #[doc(hidden)]
    pub const REASON: &'static str = "must be a number from 1 to 100, such as 1.25";
}

impl MaxLoad {
    /// Creates a bound from a factor, rounded to three decimal places.
    ///
    /// # Errors
    /// Fails unless `factor` is between 1 and 100.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the range is checked first"
    )]
    pub fn new(factor: f64) -> Result<Self, MaxLoadError> {
        let is_valid = (1.0..=100.0).contains(&factor);
        is_valid.then(|| Self((factor * f64::from(ONE)).round() as u32)).ok_or(MaxLoadError)
    }

    /// Returns the factor.
    pub fn factor(self) -> f64 {
        f64::from(self.0) / f64::from(ONE)
    }

    /// Returns the highest load that a member may have: its share times the factor, rounded up. `children` is the sum of all costs.
    pub fn upper_limit(self, children: usize, weight: u16, total_weight: u64) -> usize {
        let scaled = children as u128 * u128::from(weight) * u128::from(self.0);
        let limit = scaled.div_ceil(u128::from(total_weight.max(1)) * u128::from(ONE));
        usize::try_from(limit).unwrap_or(usize::MAX)
    }

    /// Returns the load below which a member receives running children from others: its share
    /// divided by the factor, rounded down.
    pub fn lower_limit(self, children: usize, weight: u16, total_weight: u64) -> usize {
        let scaled = children as u128 * u128::from(weight) * u128::from(ONE);
        let limit = scaled / (u128::from(total_weight.max(1)) * u128::from(self.0));
        usize::try_from(limit).unwrap_or(usize::MAX)
    }
}

/// Converts from thousandths.
impl TryFrom<u32> for MaxLoad {
    type Error = MaxLoadError;

    fn try_from(value: u32) -> Result<Self, MaxLoadError> {
        Self::new(f64::from(value) / f64::from(ONE))
    }
}

impl FromStr for MaxLoad {
    type Err = MaxLoadError;

    fn from_str(text: &str) -> Result<Self, MaxLoadError> {
        text.parse().map_or(Err(MaxLoadError), Self::new)
    }
}

impl fmt::Display for MaxLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.factor())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_exact_for_decimal_factors() {
        for (factor, children, weight, total, limits) in [
            (1.0, 7, 1, 3, (2, 3)),
            (1.1, 1_000, 1, 10, (90, 110)),
            (1.25, 1_000, 3, 10, (240, 375)),
        ] {
            let bound = MaxLoad::new(factor).unwrap();
            let lower = bound.lower_limit(children, weight, total);
            assert_eq!((lower, bound.upper_limit(children, weight, total)), limits);
        }
    }

    #[test]
    fn invalid_factors_are_rejected() {
        for text in ["0.9999", "0", "-1", "101", "NaN", "inf", "", "even"] {
            assert_eq!(text.parse::<MaxLoad>(), Err(MaxLoadError), "{text}");
        }
        assert!(serde_json::from_str::<MaxLoad>("0").is_err());
    }
}
