//! The local copy of the cluster state: members, children and the reports of their instances.

mod allow_list;
mod apply_peer_records;
mod child;
mod child_columns;
mod child_table;
mod children;
mod crash_attribution;
mod desired;
mod eligible_members;
mod member_events;
mod member_failures;
mod members;
mod merge_shared_records;
mod metadata;
mod optional_child_fields;
mod probation;
mod rejections;
mod reports;

#[cfg(feature = "runtime")]
pub(crate) use self::allow_list::http_text;
pub use self::allow_list::{AllowListError, Only};
pub(in crate::node) use self::{
    child::Child,
    children::Children,
    desired::Desired,
    member_failures::MemberFailures,
    members::{Member, Members},
    reports::RemoteReport,
};
