//! Derives the guarantees that apply to a kind from the deployment and the faults of a run.

use std::time::Duration;

use pogo_core::{spec::Exclusivity, time::Timestamp};

use super::Model;
use crate::{
    plan::{BackendKind, Op, Plan, StoreOp},
    store::Strength,
    trace_event::Fact,
};

/// The setup of a run and its faults, as the operator of the cluster knows them.
#[derive(Debug, Default)]
pub(super) struct Conditions {
    pub(super) has_faults: bool,
    /// Whether two instances can both store writes, even without data loss.
    pub(super) may_diverge: bool,
    /// The responses up to this time must be linearizable.
    pub(super) linearizable_until: Option<Duration>,
    /// When a store or disk last lost data.
    pub(super) last_data_loss: Option<Duration>,
    /// When a member's process last ended.
    pub(super) last_exit: Option<Duration>,
    /// The end of the run, plus the time that outages and clock errors have skipped.
    pub(super) end: Duration,
}

/// What has happened to a cluster.
pub(super) struct Course<'a> {
    pub(super) has_faults: bool,
    pub(super) faults: &'a Plan,
    pub(super) faults_began: Duration,
    pub(super) trace: &'a [(Timestamp, Fact)],
    pub(super) end: Duration,
}

impl Course<'_> {
    pub(super) fn conditions(&self, model: &Model) -> Conditions {
        let options = &self.faults.options;
        let has_quorum = model.is_gated() && options.quorum.is_some();
        let is_exclusive = match model.exclusivity {
            Some(mode) => mode != Exclusivity::Available,
            None => has_quorum || options.mode != Exclusivity::Available,
        };
        let is_replicated = match options.backend {
            BackendKind::Store => false,
            // An injected partition gives each side its own copy of the records. Gated entities use only one side.
            BackendKind::Hub => {
                !model.is_gated() && self.faults.ops.iter().any(|(_, op)| matches!(op, Op::Cut(_)))
            }
            BackendKind::Gossip => true,
        };
        let is_linearizable = if model.is_entity() {
            model.is_gated() && (is_exclusive || !is_replicated)
        } else {
            is_exclusive && !model.overwrites
        };
        let is_protected = is_exclusive && self.has_lost_only_one_disk();
        let first_loss = self.data_losses().map(|(began, _)| began).min().filter(|_| !is_protected);
        let until =
            first_loss.map_or(Duration::MAX, |it| it.saturating_sub(Duration::from_nanos(1)));
        Conditions {
            has_faults: self.has_faults,
            may_diverge: self.has_faults && is_replicated && !is_exclusive,
            linearizable_until: is_linearizable.then_some(until),
            last_data_loss: self.last_data_loss().filter(|_| !is_protected),
            last_exit: self.last(|it| matches!(it, Fact::Crashed { .. } | Fact::Stopped { .. })),
            end: self.end,
        }
    }

    pub(super) fn last_data_loss(&self) -> Option<Duration> {
        self.data_losses().map(|(_, ended)| ended).max()
    }

    /// Returns whether the only loss of data is one that the list of voters makes up for (R42).
    pub(super) fn has_lost_only_one_disk(&self) -> bool {
        self.faults.options.quorum.is_some()
            && self.data_losses().count() == 1
            && self
                .faults
                .ops
                .iter()
                .any(|(_, op)| matches!(op, Op::ReplaceDisk { is_empty: true, .. }))
    }

    /// Returns the time of the last matching event.
    pub(super) fn last(&self, is_match: impl Fn(&Fact) -> bool) -> Option<Duration> {
        self.trace.iter().rfind(|(_, it)| is_match(it)).map(|(at, _)| at.since(Timestamp::ZERO))
    }

    /// Returns the start and the end of each fault that loses data.
    fn data_losses(&self) -> impl Iterator<Item = (Duration, Duration)> {
        let options = &self.faults.options;
        self.faults.ops.iter().filter_map(move |(at, op)| {
            let began = self.faults_began + *at;
            let ended = match op {
                Op::Store(StoreOp::Failover(_)) if options.strength == Strength::Linearizable => {
                    None
                }
                Op::Store(
                    StoreOp::Failover(_)
                    | StoreOp::Wipe
                    | StoreOp::WipeWithRows
                    | StoreOp::Restore
                    | StoreOp::RestoreWithRows
                    | StoreOp::Expire(_),
                )
                | Op::ReplaceDisk { .. } => Some(began),
                // The disk of this machine never returns.
                Op::Twin { host: twin, stays: true, .. } => {
                    self.last(|it| matches!(it, Fact::Crashed { host, .. } if host == twin))
                }
                _ => None,
            };
            Some((began, ended?))
        })
    }
}
