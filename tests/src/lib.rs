//! Shared helpers for tests that span several workspace crates.
//!
//! The tests are modules of one binary, `tests/main.rs`, to save link time. Tests that need real
//! servers are in `tests/stores`.

pub mod cluster;

/// Runs the example in `docs/library/evolving-children.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/library/evolving-children.md")]
pub struct EvolvingChildren;

/// Runs the example in `docs/children/moves.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/children/moves.md")]
pub struct Moves;

/// Compiles the examples in `docs/children/sets.md` as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/children/sets.md")]
pub struct Sets;

/// Compiles the example in `docs/production/snapshots.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/production/snapshots.md")]
pub struct Snapshots;

/// Compiles the example in `docs/children/placement.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/children/placement.md")]
pub struct Placement;

/// Compiles the example in `docs/children/schedules.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/children/schedules.md")]
pub struct Schedules;

/// Compiles the example in `docs/production/operating.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/production/operating.md")]
pub struct Operating;

/// Compiles the example in `docs/production/troubleshooting.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/production/troubleshooting.md")]
pub struct Troubleshooting;
