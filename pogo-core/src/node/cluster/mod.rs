//! What this member knows about the cluster as a whole: the members and its session.
//!
//! This is data with its indexes. `updates` and `session` change it.

mod allow_list;
mod compatibility;
mod eligible_members;
mod members;
mod session;

pub use self::allow_list::{AllowList, AllowListError};
pub(in crate::node) use self::{
    compatibility::FEATURES,
    eligible_members::{PoolId, Pools},
    members::{Member, Members, ViewChange},
    session::{Leaving, Session, SessionState},
};
