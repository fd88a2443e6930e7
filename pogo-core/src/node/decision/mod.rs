//! Reconciliation: decides and executes the next step for each child.

mod gates;
mod losses;
mod moves;
mod outages;
mod plan;
mod prior_grace;
mod scene;
mod steps;
mod survivor;
mod tenure;

pub use self::tenure::{is_long_enough_a_lease, lease_margin};
pub(in crate::node) use self::{
    gates::Gates, losses::Losses, moves::Moves, scene::Leaving, tenure::Tenure,
};
