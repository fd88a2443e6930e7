//! The local copy of the cluster state: members, children and the reports of their instances.

mod allow_list;
mod child;
mod children;
mod columns;
mod crashes;
mod desired;
mod detail;
mod member_events;
mod members;
mod owned;
mod pools;
mod reports;
mod shared;
mod table;

pub use self::allow_list::Only;
#[cfg(feature = "runtime")]
pub(crate) use self::allow_list::http_text;
pub(in crate::node) use self::{
    child::Child,
    children::Children,
    desired::Desired,
    members::{Member, Members},
    reports::RemoteReport,
};
