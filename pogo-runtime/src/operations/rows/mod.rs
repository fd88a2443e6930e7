//! Operations on sharded kinds and their states (R48). They build on the [edits of single rows](crate::handle::rows).

pub(crate) mod census;
pub(crate) mod retirement;
pub(crate) mod sample;
mod senders;
pub(super) mod states;
