//! The history of a child's state, which decides which of two states is kept (R9).
//!
//! Every checkpoint, handover, alarm change and completion is an [`Entry`] that names its [`Life`] and its ancestry. Each
//! entry has the child's whole state and its alarm. The rules are:
//!
//! 1. An entry of an ended life is never used.
//! 2. A descendant replaces its ancestor.
//! 3. A completion loses to an entry that it has not seen, unless a quorum orders them.
//! 4. Otherwise the history has forked. The entry with more acknowledged checkpoints wins, and the other is retained.
//!
//! An entry's stamp is derived from its position in the history, so a backend that keeps the highest stamp applies the
//! same order. If the two orders differ, for example after a store has lost data, a member or replica that has the winning
//! entry writes it back.
//!
//! This module is pure and does not depend on the node.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `life` | Which entries belong to a stopped child |
//! | `order` | Ancestry, and the winner of two entries |
//! | `entry` | The stored form of an entry, and its stamp |
//! | `keys`, `state_record` | The keys of the records, and the fields that every release reads |
//! | `state_summary` | A record without the application's state |
//! | `replica` | One member's knowledge of the stored entry: what a start inherits, and what is written back |
//! | `writer` | The entries that one instance appends |
//! | `fork` | The records that retain losing entries |
//! | `merge` | What a gossip replica does after it has replaced an entry |
//! | `restore` | Merges the entry of a snapshot |
//! | `operator` | An operator's choice of state |
//! | `older_data` | The records that have no history |

mod entry;
mod fork;
mod keys;
mod life;
mod merge;
mod older_data;
mod operator;
mod order;
mod replica;
mod restore;
mod state_record;
mod state_summary;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use self::{
    entry::{Alarm, Content, Entry},
    fork::Delivery,
    keys::{fork_key, state_key},
    life::{Life, SpecPosition},
    operator::{Decision, Target, accept, decide},
    order::{Branch, History},
    replica::{Inheritance, Observer, Replica},
    restore::{Restore, first_checkpoint, restore, restore_new},
    state_record::StateRecord,
    writer::{Author, Draft, Step, Writer},
};
pub use self::{
    entry::{is_commit, is_completion, is_quorum_state},
    keys::{claim_of_state, is_state_key},
    merge::after_state_merge,
    state_summary::StateSummary,
};
