//! State transfer: how a child's application state passes from one instance to the next (R9).
//!
//! All state goes through one shared record per child, `state/<id>`. The pure module `history` decides which state wins.
//! These modules connect it to the backend and to the runs:
//!
//! | Module | Responsibility |
//! |---|---|
//! | `stored_state`, `instance_state` | What every member knows about the record, and what only the local instance knows |
//! | `merge` | Applies received records, stops outdated instances and repairs the backend |
//! | `summaries` | Applies records that arrive without their state |
//! | `import` | Reads the state before a start |
//! | `checkpoint`, `export` | Write it during a run and after a stop, both through `write` |
//! | `undo` | Keeps the child running if its final state cannot be stored |
//! | `forks` | Retains losing state, and delivers it to an instance that merges it |
//! | `idle` | Leaves the state in the backend until the child is called again |

mod checkpoint;
mod export;
mod forks;
mod idle;
mod import;
mod instance_state;
mod merge;
mod stored_state;
mod summaries;
mod undo;
mod write;

pub(super) use self::{
    forks::Forks, import::STATE_IS_MISSING, instance_state::InstanceState,
    stored_state::StoredState,
};
