//! What runs here: each instance, from the decision to start it until nothing of it is left.

mod exits;
mod failures;

mod local;
mod news;

mod starts;

pub(in crate::node) use self::local::{AfterExport, Former, Local, Phase, StopCause};
