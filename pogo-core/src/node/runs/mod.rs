//! What runs here: each instance, from the decision to start it until nothing of it is left.

mod absorbing;
mod claims;
mod exits;
mod failures;
mod keeping;
mod local;
mod news;
mod release;
mod starts;

pub(in crate::node) use self::local::{Former, Local, Phase, StopCause};
