//! Asking children, wherever they run.
//!
//! Each run has a mailbox, which its code reads when it likes. Whoever asks a child of this member puts a
//! value there; what is asked of another member goes as JSON over a line of its own, beside all that
//! carries membership, and is served there. Where a child is, and that it moves, is known from the
//! records like everything else (R1), so no member has to be asked for it.
//!
//! What was handed over is never handed over again: only a request that no run has read is taken to
//! the child's next run (R29).

mod asking;
mod by_hand;
mod desk;
mod door;
mod errand;
mod error;
mod here;
pub mod laws;
mod line;
mod mailbox;
mod out;
mod patience;
mod served;
#[cfg(test)]
mod tests;
mod wire;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use self::{
    asking::Calling,
    by_hand::{Asker, Lookout},
    desk::Way,
    error::CallError,
    mailbox::ReplyTo,
};
pub(super) use self::{
    asking::Driven, desk::Desk, door::Door, here::Here, mailbox::Mailbox, patience::Patience,
};
use super::child::Child;
use crate::id::FencingToken;

/// A kind whose children answer requests, by [`ChildContext::called`](super::ChildContext::called).
pub trait Callable: Child {
    /// What they are asked. On the way to another member it is JSON.
    type Request: Serialize + DeserializeOwned + Clone + Send + Sync + 'static;

    /// What they reply.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
}

/// A child's reply, and the token under which it spoke.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replied<R> {
    /// What it said.
    pub reply: R,
    /// Of a strict child: whatever was written under a lower token is older than this reply.
    pub token: Option<FencingToken>,
}

/// What becomes of a request of this process.
type Heard<R> = Result<Replied<R>, Unread>;

/// Why a request was not read, and never will be. New ones come last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Unread {
    /// The child does not run here, or no more.
    NotHere,
    /// It is of another kind.
    OtherKind,
    /// The most requests that may wait do.
    Busy,
    /// Nobody waits for it any more.
    Expired,
    /// The child's code cannot read it.
    Illegible(String),
}
