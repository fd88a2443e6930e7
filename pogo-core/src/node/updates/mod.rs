//! Applies what the backend delivers to the local copy of the cluster state, and reacts to the changes.
//!
//! The rules are in `design/algorithm/members.md`.

mod crash_suspects;
mod member_events;
mod member_failures;
mod metadata;
mod peer_records;
mod probation;
mod quorum_children;
mod rejections;
mod shared_records;
mod stalls;
mod state_records;
mod voter_list;

pub use self::crash_suspects::CrashSuspects;
pub(in crate::node) use self::member_failures::MemberFailures;
