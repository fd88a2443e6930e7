//! The warnings about one kind of entity on one member, with their rate limits.

use std::{
    collections::BTreeSet,
    sync::{Mutex, OnceLock, PoisonError},
    time::Duration,
};

use pogo_core::{id::ChildId, invisible::Escaped};

use crate::{LOG, time::Time};

/// The shortest time between two warnings about retries, or about health. An outage of a service affects many entities.
const INTERVAL: Duration = Duration::from_secs(1);
const MAX_FIELDS: usize = 100;

#[derive(Default)]
pub(crate) struct Warnings {
    last_retry: Mutex<Option<Time>>,
    last_unhealthy: Mutex<Option<Time>>,
    unknown_fields: Mutex<BTreeSet<String>>,
    outdated_spec: OnceLock<()>,
}

impl Warnings {
    /// Returns whether a failed alarm handler or delivery may be logged now.
    pub(crate) fn may_log_retry(&self, now: Time) -> bool {
        pass_limit(&self.last_retry, now)
    }

    /// Warns that an entity has become unhealthy, unless another one has just done so.
    pub(crate) fn unhealthy(&self, entity: &ChildId, reason: &str, now: Time) {
        if pass_limit(&self.last_unhealthy, now) {
            tracing::warn!(target: LOG, entity = %Escaped(entity), reason, "an entity is unhealthy");
        }
    }

    /// Warns once.
    pub(crate) fn outdated_spec(&self, kind: &str, entity: &ChildId) {
        self.outdated_spec.get_or_init(|| {
            tracing::warn!(target: LOG, kind, entity = %Escaped(entity), "the labels or placement of an entity differ from `Entity::configure`; an entity keeps those with which it was created, until its spec is replaced");
        });
    }

    /// Warns once for each field.
    pub(crate) fn unknown_field(&self, kind: &str, entity: &ChildId, field: &str) {
        let mut known = self.unknown_fields.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() < MAX_FIELDS && known.insert(field.to_owned()) {
            tracing::warn!(target: LOG, kind, field, entity = %Escaped(entity), "the stored state has a field that this release does not know; writes keep it, unless the option `removed` of the entity's attribute names it");
        }
    }
}

/// Returns whether [`INTERVAL`] has passed since the `last` warning, and then begins the next interval.
fn pass_limit(last: &Mutex<Option<Time>>, now: Time) -> bool {
    let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
    // If the clock is set back, the next warning is not delayed.
    let is_due = last.is_none_or(|logged_at| now < logged_at || now.since(logged_at) >= INTERVAL);
    if is_due {
        *last = Some(now);
    }
    is_due
}
