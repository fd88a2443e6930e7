//! Client requests and queries.

mod changes;
mod explain;
mod intake;
mod leaving;
mod listing;
mod member_changes;
mod open;
mod outcome;
mod replies;
mod spec_order;
mod window;

pub use self::listing::Inspect;
pub(in crate::node) use self::{
    leaving::Departure,
    open::{ChangeId, Requests},
};
