//! The optional features. A plain supervisor, which keeps stateless children running, needs none of them.
//!
//! | Module | Feature |
//! |---|---|
//! | `balance` | The load bound, groups and preferences (R21) |
//! | `sets` | Declared sets (R33, R34) |
//! | `singletons`, `entities`, `mode_changes` | The mode of singletons and entities (R25, R38, R39) |
//! | `idle_state`, `rollbacks`, `holds` | Idle, lost and replaced states (R32, R9, R41) |
//! | `snapshot`, `saved_child`, `recovery` | Backups and restores |
//! | `signals` | Notifications without a connection |

pub(super) mod balance;
pub(super) mod entities;
pub(super) mod holds;
pub(super) mod idle_state;
pub mod mode_changes;
pub(super) mod recovery;
mod rollbacks;
pub(super) mod saved_child;
pub mod sets;
pub(super) mod signals;
pub(super) mod singletons;
pub mod snapshot;
