//! The local copy of the cluster state: members, children and the reports of their instances.
//!
//! This is data with its indexes, and has no access to the node. `updates` changes it.

mod alarm;
mod allow_list;
mod child;
mod child_columns;
mod child_table;
mod children;
mod crash_attribution;
mod desired;
mod eligible_members;
mod features;
mod members;
mod optional_child_fields;
mod rejections;
mod reports;

pub(super) use self::alarm::Alarm;
#[cfg(feature = "runtime")]
pub(crate) use self::allow_list::http_text;
pub use self::allow_list::{AllowList, AllowListError};
pub(in crate::node) use self::{
    child::Child,
    child_table::PREFETCH_BATCH,
    children::Children,
    crash_attribution::Crashes,
    desired::Desired,
    members::{Member, Members, ViewChange},
    reports::RemoteReport,
};
