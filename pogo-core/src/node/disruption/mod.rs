//! Voluntary stops: when a healthy child may be stopped for a move, a drain or its idle timeout (R30).
//!
//! | Module | Responsibility |
//! |---|---|
//! | `rule` | The pure function that decides |
//! | `groups` | Which children of each `spread` group are ready |
//! | `barrier` | Makes two holders see each other's announced stops |
//! | `reservations` | The state that stopping runs are expected to hand over |
//! | `facts` | Collects the arguments of the rule |
//! | `gate` | Executes its verdict |

mod barrier;
mod facts;
mod gate;
mod groups;
mod reservations;
mod rule;

pub use self::rule::StopDelay;
pub(in crate::node) use self::{facts::Move, gate::Disruptions};
