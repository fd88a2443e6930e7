//! The life cycle of local instances, from preparation to removal.

mod busy;
mod completion;
mod exits;
mod failed_moves;
mod failures;

mod local;
mod status;

mod starts;

pub(in crate::node) use self::{
    busy::Activity,
    failed_moves::{Check, OwnRejections},
    local::{AfterExport, FailureHistory, Local, Phase, StopCause},
};
