//! Operations on sharded kinds and their states (R48). They build on the [edits of single rows](crate::runtime::handle::rows).

pub(in crate::runtime) mod census;
pub(in crate::runtime) mod retirement;
pub(in crate::runtime) mod sample;
mod senders;
pub(super) mod states;
