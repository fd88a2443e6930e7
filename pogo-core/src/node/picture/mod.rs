//! What the node knows of the cluster: its members, its children, and who reports which of them.

mod child;
mod children;
mod columns;
mod members;
mod news;
mod only;
mod owned;
mod pools;
mod shared;
mod strikes;

pub use self::only::Only;
#[cfg(feature = "runtime")]
pub(crate) use self::only::http_text;
pub(in crate::node) use self::{
    child::{Child, Desired, Seen},
    children::{Children, pop},
    members::{Member, Members},
};
