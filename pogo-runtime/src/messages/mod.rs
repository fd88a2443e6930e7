//! The messages between threads. This module is below both their senders and their receivers.
//!
//! | Module | From | To |
//! |---|---|---|
//! | [`command`] | A handle, on any thread | The driver thread |
//! | [`stop_deadline`] | The driver thread, in reply to a command | A run |
//! | [`events`] | The driver thread | A subscriber, on any thread |
//! | [`notice`], [`problem`] | A run, on the children's runtime | The driver thread |
//! | [`response`] | A run's mailbox | The caller of the child, on any member |
//!
//! The driver needs no messages to stop a run or to deliver a result. It updates the state that it shares with the run.
//!
//! [`advice`] has the remedies that the log and the status add to a child's problem.

pub(super) mod advice;
pub(super) mod command;
pub(super) mod events;
pub(super) mod notice;
pub(super) mod problem;
pub(super) mod response;
pub(super) mod stop_deadline;
