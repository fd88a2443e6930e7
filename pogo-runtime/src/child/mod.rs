//! A child's run: the traits that an application implements, the context that a child gets, and the state behind it.
//!
//! This code runs on the children's runtime, which is the one that called `start` (R24). An isolated run has its own, and a job has one for what it spawns.
//! [`run::Run`] is
//! shared, and other threads also call its methods, which never wait for the child. The driver thread stops a run and delivers
//! results to it, and callers put requests in its [`mailbox`].

// Rustdoc shows the groups of methods in the order of their modules.
pub(super) mod context;
pub(super) mod mailbox;

mod activity;
pub(super) mod alarm;
pub(super) mod blocking;
pub(super) mod busy;
mod checkpoints;
pub(super) mod definition;
pub(super) mod entity_support;
pub(super) mod failure;
pub(super) mod fence;
pub(super) mod function;
mod health;
mod isolation;
mod job_runtime;
pub(super) mod kinds;
pub(super) mod poll_gate;
pub(super) mod protocol;
pub(super) mod reason;
pub(super) mod run;
pub(super) mod sharding;
mod subtasks;
mod unknown_fields;
pub(super) mod watchdog;
