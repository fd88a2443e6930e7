//! Features that members announce, so that a cluster can mix releases (R28).

/// Defines [`Feature`] from a list of variants and their published names.
macro_rules! features {
    ($($(#[$doc:meta])* $variant:ident => $name:literal,)*) => {
        /// A capability that members of older releases lack.
        ///
        /// See [`MemberView::supports`](crate::node::MemberView::supports).
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(serde::Serialize, serde::Deserialize)]
        #[non_exhaustive]
        pub enum Feature {
            $($(#[$doc])* #[serde(rename = $name)] $variant,)*
        }

        impl Feature {
            /// The features of this release.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the name under which members announce the feature.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

// Append new features. The order defines the discriminants and `Ord`, which are part of the public API.
features! {
    /// Placement follows allow-lists that change while their member runs.
    AllowListUpdates => "allow-list-updates",
    /// Placement follows the load bound, groups and preferences.
    Balancing => "balancing",
    /// Failed members can be forgotten, and then no longer count towards a quorum.
    Forget => "forget",
    /// The records of stopped and finished children are deleted after the retention.
    GarbageCollection => "garbage-collection",
    /// The agent's programs can have health checks and environment files.
    HealthChecksAndEnvFiles => "health-checks-and-env-files",
    /// Placement follows allow-lists of more than 256 values.
    LongAllowLists => "long-allow-lists",
    /// Placement skips members that cannot run a child, so that failed moves are undone.
    Rejections => "rejections",
    /// Children stay in their declared set, and an older list cannot undo a newer one.
    Sets => "sets",
    /// Scheduled jobs can be triggered, and accept `@every`, `CRON_TZ=` and steps such as `0/5`.
    ExtendedSchedules => "extended-schedules",
    /// Idle and paused children keep their spec and state, and are not started.
    Suspension => "suspension",
    /// The agent's programs can choose their stop signal, and the syntax of their environment files.
    StopSignalsAndDotenv => "stop-signals-and-dotenv",
    /// State records name their life and ancestry, and losing state is retained.
    StateHistory => "state-history",
    /// The specs from before a deploy are stored in the cluster, so that any client can roll it back.
    DeployRecords => "deploy-records",
    /// Holders agree on which child of a `spread` group stops next, and a drained member publishes its result.
    SafeStops => "safe-stops",
    /// Children can set a durable alarm, which wakes them if they are idle.
    Alarms => "alarms",
    /// Alarms and completions are entries in a child's history, so an outdated instance cannot replace or end newer state.
    FencedCompletion => "fenced-completion",
    /// Entities answer only from current state, and a returning member does not overwrite a store's checkpoint.
    GatedEntities => "gated-entities",
    /// The writes of entities have tickets, and entities have an outbox.
    EntityDelivery => "entity-delivery",
    /// Non-voters count towards no quorum, and existing entities follow the mode of their kind.
    Voters => "voters",
    /// A child with `Exclusivity::Singleton` keeps that setting, and follows a change of the quorum.
    Singletons => "singletons",
    /// The callers of `apply_set` can agree on another list under the same revision.
    ListAmendments => "list-amendments",
    /// An entity whose spec names no mode follows the mode of its kind, even if no call has created it.
    EntityModes => "entity-modes",
    /// A change to only the grace period does not restart a quorum child.
    GraceChanges => "grace-changes",
    /// The poller of a set applies nothing while a member declares a fixed list for that set.
    YieldingPollers => "yielding-pollers",
    /// The load bound counts the costs of children.
    Costs => "costs",
}

impl Feature {
    /// Returns the feature's bit in a set of features.
    pub(crate) const fn bit(self) -> u64 {
        1 << self as u64
    }
}

impl std::fmt::Display for Feature {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}
