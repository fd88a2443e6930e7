//! The life cycle of local instances, from preparation to removal.

mod completion;
mod exits;
mod failed_moves;
mod failures;

mod local;
mod status;

mod starts;

pub(in crate::node) use self::{
    failed_moves::{Check, OwnRejections},
    local::{AfterExport, FailureHistory, Local, Needs, Phase, StopCause},
};
