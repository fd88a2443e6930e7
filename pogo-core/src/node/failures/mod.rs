//! Decides who is to blame for a failure, and keeps work away from the culprit (R11, R31).
//!
//! | Module | Culprit | Remedy |
//! |---|---|---|
//! | `attribution` | A child that crashes its member | The child is quarantined |
//! | `suspects` | One of the children that successive crashes have in common | They start in turns |
//! | `probation`, `stalls` | A member that keeps crashing or stalling | It cordons itself |
//! | `rejections` | A pair of a child and a member | The child runs elsewhere |
//! | `rollout` | A release | Its readiness probe fails |
//!
//! `members` shares what each member knows about failed members. The backoff of a single child is a phase of its instance,
//! so it belongs to `child::run`.

pub(super) mod attribution;
mod members;
mod probation;
mod rejections;
pub mod rollout;
mod stalls;
mod suspects;

pub(super) use self::members::MemberFailures;
pub use self::suspects::CrashSuspects;
