//! Mutation testing: deliberate bugs that verify that tests and simulator invariants can fail.
//!
//! Mutants exist only in builds with `--cfg pogo_mutants`. Otherwise [`is_mutated`] is a constant
//! `false`, and the compiler removes the guarded code. This is not a cargo feature, because any
//! dependent crate could enable a feature for the whole build.

/// Returns whether the named mutant is enabled.
#[cfg(not(pogo_mutants))]
#[inline]
pub const fn is_mutated(_name: &str) -> bool {
    false
}

#[cfg(pogo_mutants)]
mod plant {
    use std::{cell::Cell, env, sync::LazyLock};

    /// The process-wide mutant, needed because real backends run on their own threads.
    static EVERYWHERE: LazyLock<Option<String>> = LazyLock::new(|| env::var("POGO_MUTANT").ok());

    thread_local! {
        static PLANTED: Cell<Option<&'static str>> = const { Cell::new(None) };
    }

    /// Enables the named mutant on this thread, replacing the previous one.
    pub fn plant(name: Option<&'static str>) {
        PLANTED.set(name);
    }

    /// Returns whether the named mutant is enabled.
    pub fn is_mutated(name: &str) -> bool {
        PLANTED.get() == Some(name) || EVERYWHERE.as_deref() == Some(name)
    }
}

#[cfg(pogo_mutants)]
pub use plant::{is_mutated, plant};
