//! The life cycle of local instances, from preparation to removal.

mod exits;
mod failures;

mod local;
mod news;

mod starts;

pub(in crate::node) use self::local::{AfterExport, Former, Local, Phase, StopCause};
