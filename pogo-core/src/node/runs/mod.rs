//! The life cycle of local instances, from preparation to removal.

mod exits;
mod failures;

mod local;
mod status;

mod starts;

pub(in crate::node) use self::local::{AfterExport, FailureHistory, Local, Phase, StopCause};
