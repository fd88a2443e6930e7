//! The pass or fail result of a demo or benchmark.

/// Whether the cluster's guarantees held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No child was lost or ran twice.
    Kept,
    /// A child was lost or ran twice.
    Broken,
}
