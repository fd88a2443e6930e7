//! Reconciliation: decides and executes the next step for each child.

mod blocker;
mod context;
mod delayed_stops;
mod move_limit;
mod outages;
mod plan;
mod replacements;
mod settling;
mod start_blocker;
mod start_limit;
mod steps;
mod survivor;
#[cfg(test)]
mod tests;

pub(in crate::node) use self::{
    move_limit::Moves, replacements::Replacements, settling::Gates, start_limit::StartLimits,
};
