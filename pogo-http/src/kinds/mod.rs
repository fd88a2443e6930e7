//! The response of `GET /v1/kinds`: the children of the cluster by kind, and the recent load of entities.

mod collect;
mod retire;
mod summary;

use pogo_runtime::ShardedKind;
use serde::{Deserialize, Serialize};

pub use self::retire::Retirement;
pub(super) use self::{
    collect::{respond, show},
    retire::retire,
};

/// All kinds that have children, and all kinds of entities.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Kinds {
    /// The time that the rates and latencies cover, in milliseconds. Its latest seconds count most.
    pub window_ms: u64,
    /// The members whose load is missing, because they are slow or serve no HTTP API.
    pub unreported: Vec<String>,
    /// The kinds, sorted by name.
    pub kinds: Vec<KindSummary>,
}

/// The children of one kind. The lists are empty unless they are entities.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KindSummary {
    /// The name of the kind.
    pub kind: String,
    /// Whether its children are entities.
    pub is_entity: bool,
    /// The rows and shards of a sharded kind. The four counts describe its entities, and `idle` can then be an estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sharded: Option<ShardedKind>,
    /// The highest use of `max_running_entities` among the members that run this sharded kind, from 0 to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_used: Option<f64>,
    /// The number of running children.
    pub running: u64,
    /// The number of idle children.
    pub idle: u64,
    /// The number of children with any other status.
    pub other: u64,
    /// How many of all those are unhealthy.
    pub unhealthy: u64,
    /// The handlers, sorted by name.
    pub handlers: Vec<HandlerSummary>,
    /// The five entities with the highest rates and the five with the most time in handlers, highest rate first.
    pub busiest: Vec<BusyEntity>,
    /// The last five minutes in steps of 10 s, oldest first.
    pub history: Vec<Sample>,
}

/// The recent requests, messages, results or alarms of one handler.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HandlerSummary {
    /// The name of the handler. `(unknown)` stands for all names that the kind does not have.
    pub handler: String,
    /// The rate of all outcomes.
    pub per_second: f64,
    /// The rate of the outcomes other than success and rejection.
    pub errors_per_second: f64,
    /// The rate of the errors that the handler itself has returned.
    pub rejections_per_second: f64,
    /// The median time in the handler, in milliseconds, or `None` without requests.
    pub p50_ms: Option<f64>,
    /// The 99th percentile of that time.
    pub p99_ms: Option<f64>,
}

/// An entity with a high rate or slow handlers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BusyEntity {
    /// The id of its child.
    pub id: String,
    /// The member that has handled most of its recent requests.
    pub member: String,
    /// The rate of all its handlers.
    pub per_second: f64,
    /// The share of the time that it has spent in handlers, from 0 to 1.
    pub busy: f64,
}

/// All handlers of a kind during one step of its history.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sample {
    /// The end of the step, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The rate of all outcomes.
    pub per_second: f64,
    /// The rate of the outcomes other than success and rejection.
    pub errors_per_second: f64,
    /// The 99th percentile of the time in handlers, in milliseconds, or `None` without requests.
    pub p99_ms: Option<f64>,
}
