//! Applies what the backend delivers to the local copy of the cluster state, and reacts to the changes.
//!
//! The rules are in `design/algorithm/members.md`.

mod member_events;
mod metadata;
mod peer_records;
mod quorum_children;
mod shared_records;
mod state_records;
mod voter_list;
