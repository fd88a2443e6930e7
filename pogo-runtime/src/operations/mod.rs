//! Operations of several steps. They order reads and writes, retry them, and decide when to give up.
//!
//! Only their public entry points are methods of the handle. The steps are functions that take an
//! [`Access`](super::handle::access::Access).
//!
//! They can run on any thread. Most run in the caller's task. Two are background tasks of a member:
//! [`declared`] runs on the driver thread, and [`mode_changes`] on the children's runtime, because it calls application code.

pub(super) mod apply;
pub(super) mod declared;
pub(super) mod deploy_records;
pub(super) mod list_sources;
pub(super) mod loss;
pub(super) mod member_report;
pub(super) mod missing_proof;
pub(super) mod mode_changes;
pub(super) mod poll_requests;
pub(super) mod polled_list;
pub(super) mod query;
pub(super) mod reachability;
pub(super) mod removed_kinds;
pub(super) mod roles;
pub(super) mod row_cost;
pub(super) mod rows;
pub(super) mod shards;
pub(super) mod snapshot;
