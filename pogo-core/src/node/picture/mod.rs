//! The local copy of the cluster state: members, children and the reports of their instances.

mod child;
mod children;
mod columns;
mod desired;
mod detail;
mod members;
mod news;
mod only;
mod owned;
mod pools;
mod reports;
mod shared;
mod strikes;
mod table;

pub use self::only::Only;
#[cfg(feature = "runtime")]
pub(crate) use self::only::http_text;
pub(in crate::node) use self::{
    child::Child,
    children::Children,
    desired::Desired,
    members::{Member, Members},
    reports::Seen,
};
