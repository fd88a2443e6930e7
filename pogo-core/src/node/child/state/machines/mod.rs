//! The four state machines of an instance.
//!
//! Each has private fields, and transitions that return what the caller must do. None knows the child, the member or
//! another machine.

mod changes;
mod loading;
mod merging;
mod undoing;
mod writing;

pub(super) use self::{
    changes::{Commit, Waiters, Write, WriteKind},
    loading::{Loading, Loss},
    merging::{AfterUsage, Merging},
    undoing::{StoreFailure, Undoing},
    writing::{AfterFailure, Failure, QuorumDeadline, Writing},
};

/// The machines share one allocation, which a stateless child never makes.
#[derive(Debug, Clone)]
pub(super) struct Machines {
    pub(super) loading: Loading,
    pub(super) writing: Writing,
    pub(super) merging: Merging,
    pub(super) undoing: Undoing,
}

impl Machines {
    pub(super) const fn new() -> Self {
        Self {
            loading: Loading::new(),
            writing: Writing::new(),
            merging: Merging::new(),
            undoing: Undoing::new(),
        }
    }
}
