//! The spec register: what each change writes to a child's spec record, and which record results from two (R2).
//!
//! The rules are in `design/algorithm/records.md`.
//!
//! Backends keep the record with the highest stamp and know nothing else. Every other ordering rule is therefore
//! encoded in the stamp of a write, or applied by a *repair*: a record above the one that would otherwise win.
//! Nothing here has access to the node.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `desired` | The in-memory form of a record |
//! | `version` | The forms of a version, and their order |
//! | `write` | The record for a change, given the known record |
//! | `merge` | The repair for a received record, given the known record |

mod desired;
mod merge;
#[cfg(test)]
mod tests;
mod version;
mod write;

pub use self::merge::after_spec_merge;
pub(in crate::node) use self::{
    desired::Desired,
    merge::{Context, merge},
    write::{
        Intent, Put, Transition, Writer, announcing, finished, idle, released, revived, woken,
        write,
    },
};
