//! The delivery protocols, as pure state machines without I/O, clocks or randomness.
//!
//! | Protocol | Sending side | Receiving side |
//! |---|---|---|
//! | Tickets, from a caller to an entity | [`inquiry`] | [`tickets`] |
//! | Messages, between entities | [`channel`] | [`inbox`] |
//!
//! `design/delivery.md` explains both. The tests explore every interleaving of a small configuration.

pub(crate) mod barriers;
pub(crate) mod channel;
pub(crate) mod inbox;
pub(crate) mod inquiry;
mod small_map;
#[cfg(test)]
mod tests;
pub(crate) mod tickets;
