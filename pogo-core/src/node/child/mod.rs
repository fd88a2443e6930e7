//! The life cycle of one child on this member.
//!
//! The node looks a child up and lends it out as a [`ChildView`]. Code here changes only that child, and records
//! everything else as an [`Effect`]. Three state machines share the view, and each keeps its fields private:
//!
//! | Machine | Owns |
//! |---|---|
//! | [`run`] | The [`Phase`] of the local instance: starts, exits, backoff and handovers |
//! | [`stop`] | The gate for voluntary stops, busy guards and the claim |
//! | [`state`] | Every read and write on behalf of a run, with fencing and acknowledgement |
//!
//! `run` calls the other two. They read the phase but never call `run`: they return what must happen next.
//! [`responses`] passes such results on if the input comes from the backend.

mod effect;
mod entry;
mod member_facts;
pub(super) mod responses;
pub(super) mod run;
pub(super) mod state;
pub(super) mod stop;
#[cfg(test)]
mod tests;
mod view;

pub use self::state::AlarmChange;
pub(super) use self::{
    effect::{DrainNote, Effect},
    entry::{Child, FormerSpec, RemoteReport, StartHold},
    member_facts::MemberFacts,
    run::{
        AfterExport, Check, DropReason, Evidence, FailureHistory, Local, Needs, Phase, StopCause,
    },
    state::{AlarmCopy, Forks},
    stop::Move,
    view::{ChildView, Generators},
};
