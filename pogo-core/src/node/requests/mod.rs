//! Client requests and queries.

mod backpressure;
mod changes;
mod child_queries;
mod declared;
mod drain_result;
mod explain;
mod in_flight;
mod intake;
mod leaving;
mod list_plans;
mod listing;
mod member_changes;
mod outcome;
mod replies;
mod shards;
mod stops;
mod suspension;
mod unplaceable;

pub use self::{declared::ListRequest, listing::Inspect};
pub(in crate::node) use self::{in_flight::Requests, leaving::Departure};
