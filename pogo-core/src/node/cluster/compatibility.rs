//! Which releases can form a cluster with this one (R28).

/// The features that every member announces. A member of 0.8.0 disables each one that a peer does not list.
pub(in crate::node) const FEATURES: [&str; 26] = [
    "allow-list-updates",
    "balancing",
    "forget",
    "garbage-collection",
    "health-checks-and-env-files",
    "long-allow-lists",
    "rejections",
    "sets",
    "extended-schedules",
    "suspension",
    "stop-signals-and-dotenv",
    "state-history",
    "deploy-records",
    "safe-stops",
    "alarms",
    "fenced-completion",
    "gated-entities",
    "entity-delivery",
    "voters",
    "singletons",
    "list-amendments",
    "entity-modes",
    "grace-changes",
    "yielding-pollers",
    REQUIRED_FEATURE,
    WORKERS_FEATURE,
];

/// The member makes workers singletons by default, and balances shards apart from other children. 0.8.0 does neither.
const WORKERS_FEATURE: &str = "singleton-workers";

/// The feature that 0.8.0 introduced. This release cannot work with a member that lacks it.
const REQUIRED_FEATURE: &str = "costs";

impl super::Member {
    /// Returns whether the member's record shows that it has the rules of 0.8.0 for workers and shards.
    pub(in crate::node) fn has_older_worker_rules(&self) -> bool {
        self.record.as_ref().is_some_and(|record| !record.features.contains(WORKERS_FEATURE))
    }

    /// Returns whether the member's own records prove that its release is too old.
    pub(in crate::node) fn is_unsupported(&self) -> bool {
        match &self.record {
            Some(record) => !record.features.contains(REQUIRED_FEATURE),
            // The metadata record precedes the view and the status. Only the first release publishes none.
            None => {
                self.view.is_some()
                    && self.info.status == crate::membership::MemberStatus::Active
                    && !self.has_undecodable_record
            }
        }
    }
}
