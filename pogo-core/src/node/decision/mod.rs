//! Reconciliation: decides and executes the next step for each child.

mod context;
mod gates;
mod lost_members;
mod moves;
mod outages;
mod plan;
mod prior_grace;
mod steps;
mod survivor;
mod validity;

pub use self::validity::{is_long_enough_a_lease, lease_margin};
pub(in crate::node) use self::{
    context::Leaving, gates::Gates, lost_members::LostMembers, moves::Moves, validity::Validity,
};
