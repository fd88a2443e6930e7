//! Reconciliation: decides and executes the next step for each child.

mod context;
mod delayed_stops;
mod move_limit;
mod outages;
mod plan;
mod start_conditions;
mod steps;
mod survivor;

pub(in crate::node) use self::{move_limit::Moves, start_conditions::Gates};
