//! Reconciliation: decides and executes the next step for each child.

mod context;
mod delayed_stops;
pub(super) mod exemptions;
mod lease_validity;
mod lost_members;
mod move_limit;
mod outages;
mod plan;
mod prior_grace;
mod start_conditions;
mod steps;
mod survivor;
mod unknown_voters;
mod voters;

pub(in crate::node) use self::{
    lease_validity::Validity, lost_members::LostMembers, move_limit::Moves,
    start_conditions::Gates, voters::Voters,
};
