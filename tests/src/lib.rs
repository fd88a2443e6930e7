//! Shared helpers for tests that span several workspace crates.
//!
//! The tests are modules of one binary, `tests/main.rs`, to save link time. Tests that need real
//! servers are in `tests/stores`.

pub mod cluster;

/// Runs the example in `docs/evolving-children.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/evolving-children.md")]
pub struct EvolvingChildren;

/// Runs the examples in `docs/library.md` as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/library.md")]
pub struct Library;

/// Compiles the example in `docs/health.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/health.md")]
struct Health;

/// Runs the example in `docs/moves.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/moves.md")]
pub struct Moves;

/// Compiles the example in `docs/sets.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/sets.md")]
pub struct Sets;

/// Compiles the example in `docs/snapshots.md` as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../../docs/snapshots.md")]
pub struct Snapshots;
