//! Summarizes the workers and entities that this member starts or stops, in one line for each kind and change.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{ChildId, Kind},
    invisible::Escaped,
    node::{Inspect, StopReason},
    shard,
    time::Timestamp,
};
use tracing::field::display;

use super::{LOG, cause_of, own_name};

/// A group is complete once it has not grown for this long.
const QUIET: Duration = Duration::from_secs(1);
/// A group that keeps growing is logged after this long.
const LONGEST_DELAY: Duration = Duration::from_secs(30);
/// How long new groups name the latest change of the members.
const AFTERMATH: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Groups {
    open: BTreeMap<(Kind, Action), Group>,
    /// The latest change of the members, and its time.
    change: Option<(String, Timestamp)>,
    /// The hybrid clock time of the last write before that change.
    last_write_before_change: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Stopped {
        cause: &'static str,
    },
    HandedOver,
    Started,
    /// Started with a spec that is newer than the latest change of the members, as for a new row.
    StartedNew,
}

#[derive(Debug)]
struct Group {
    first: ChildId,
    count: usize,
    /// The change of the members that has preceded the first run.
    after: Option<String>,
    began: Timestamp,
    due: Timestamp,
}

impl Groups {
    /// Ends the open groups, so that the runs that follow a change of the members get their own line.
    pub(super) fn begin_change(&mut self, now: Timestamp, change: String, node: Inspect<'_>) {
        self.flush(Timestamp::MAX, node);
        self.change = Some((change, now));
        self.last_write_before_change = node.latest_write();
    }

    /// Counts a run that this member starts, or stops for the reason `stop`.
    pub(super) fn count(
        &mut self,
        now: Timestamp,
        id: &ChildId,
        kind: &Kind,
        stop: Option<&StopReason>,
        node: Inspect<'_>,
    ) {
        // A change of the members does not explain the start of a child that was created or changed since.
        let is_new = stop.is_none() && self.is_written_since_change(id, node);
        let change = self.change.as_ref().filter(|(_, at)| !is_new && now.since(*at) < AFTERMATH);

        // Calls wake and delete entities all day, which is no event for the cluster.
        let is_routine = matches!((stop, change), (None, None) | (Some(StopReason::Terminated), _));
        if is_routine && node.is_on_demand(id) {
            return;
        }

        let action = match stop {
            None if is_new => Action::StartedNew,
            None => Action::Started,
            Some(StopReason::Moving { .. }) => Action::HandedOver,
            Some(reason) => Action::Stopped { cause: cause_of(reason, node) },
        };
        let group = self.open.entry((kind.clone(), action)).or_insert_with(|| Group {
            first: id.clone(),
            count: 0,
            after: change.map(|(change, _)| change.clone()),
            began: now,
            due: now,
        });

        group.count += 1;
        group.due = (now + QUIET).min(group.began + LONGEST_DELAY);
    }

    fn is_written_since_change(&self, id: &ChildId, node: Inspect<'_>) -> bool {
        let written_at = node.record(id).map(|(stamp, _)| stamp.version.written_at());
        written_at > Some(self.last_write_before_change)
    }

    pub(super) fn next_flush(&self) -> Option<Timestamp> {
        self.open.values().map(|group| group.due).min()
    }

    pub(super) fn flush(&mut self, now: Timestamp, node: Inspect<'_>) {
        self.open.retain(|(kind, action), group| {
            let is_due = group.due <= now;
            if is_due {
                group.log(kind, *action, node);
            }
            !is_due
        });
    }
}

impl Group {
    fn log(&self, kind: &Kind, action: Action, node: Inspect<'_>) {
        let (verb, cause) = match action {
            Action::Started | Action::StartedNew => ("started", None),
            Action::HandedOver => ("handed over", None),
            Action::Stopped { cause } => ("stopped", Some(cause)),
        };
        let member = own_name(node);
        let after = self.after.as_deref().filter(|_| cause.is_none());

        if let Some(kind) = shard::entity_kind(kind) {
            let kind = Escaped(kind);
            return tracing::info!(target: LOG, %kind, %member, shards = self.count, cause, after, "{verb} a share of the entities");
        }

        let noun = if node.entity_kinds().contains(kind) { "entities" } else { "workers" };
        let id = (self.count == 1).then(|| display(Escaped(&self.first)));
        tracing::info!(target: LOG, kind = %Escaped(kind), %member, count = self.count, id, cause, after, "{verb} {noun}");
    }
}
