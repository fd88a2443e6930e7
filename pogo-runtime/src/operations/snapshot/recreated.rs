//! Tracks the entities that a client has created anew before the restore.
//!
//! The saved checkpoint of such an entity becomes a fork. Choosing that fork brings back the outbox and the inbox, but erases
//! the messages that the entity has received until then. The entity is therefore paused if a saved outbox addresses it.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::id::ChildId;

use super::{SnapshotError, merge::Planned, restore::RestoreReport, target::Target};
use crate::handle::access::{AccessError, unavailable};

#[derive(Default)]
pub(super) struct Recreated {
    forks: BTreeMap<ChildId, Fork>,
    /// The receivers of the outboxes that the restore or a later choice brings back.
    addressed: BTreeSet<ChildId>,
}

/// The fork that retains the saved checkpoint of an entity.
struct Fork {
    name: String,
    /// Whether the entity is paused. An interrupted restore may have done that.
    is_paused: bool,
}

impl Recreated {
    pub(super) async fn note(
        &mut self,
        target: &Target,
        batch: &[Planned<'_>],
    ) -> Result<(), SnapshotError> {
        for planned in batch {
            let Some(entity) = &planned.child.indexed.entity else { continue };
            let id = &planned.child.saved.id;

            let fork = Fork::find(target, planned).await?;
            if fork.is_some() || planned.has_writes() {
                self.addressed
                    .extend(entity.receivers.iter().filter(|receiver| *receiver != id).cloned());
            }
            self.forks.extend(fork.map(|fork| (id.clone(), fork)));
        }
        Ok(())
    }

    /// Pauses the addressed entities, and waits until they have stopped.
    pub(super) async fn pause_receivers(&self, target: &Target) -> Result<(), SnapshotError> {
        let receivers: Vec<_> =
            self.forks.keys().filter(|id| self.addressed.contains(*id)).collect();
        for id in &receivers {
            target.pause(id).await?;
        }

        for id in receivers {
            target.member.retrying(|| check_stopped(target, id)).await?;
        }
        Ok(())
    }

    /// Adds the forks and the paused entities to a report whose list `recreated` is sorted.
    pub(super) fn add_to(self, report: &mut RestoreReport, is_dry_run: bool) {
        for (id, fork) in self.forks {
            if fork.is_paused || (is_dry_run && self.addressed.contains(&id)) {
                report.paused.push(id.clone());
            }
            if report.recreated.binary_search(&id).is_ok() {
                report.forks.insert(id, fork.name);
            }
        }
    }
}

impl Fork {
    /// Returns `None` unless the entity was created anew, and an operator can still choose its saved checkpoint.
    async fn find(target: &Target, planned: &Planned<'_>) -> Result<Option<Self>, SnapshotError> {
        let Planned { child, stored, plan } = planned;
        let is_anew = plan.is_skipped && child.saved.is_created_anew(stored);
        let Some(put) = plan.fork.as_ref().filter(|_| is_anew) else { return Ok(None) };

        let member = &target.member;
        let keys = vec![put.key.clone()];
        let existing = member.retrying(|| member.get_records(keys.clone())).await?.pop().flatten();
        if existing.is_some_and(|record| record.value.is_none() && record.supersedes(&put.record)) {
            return Ok(None);
        }

        let id = child.saved.id.clone();
        let subject = member.read(move |node| node.subject(&id)).await?;
        let is_paused = subject.is_some_and(|subject| subject.is_paused_by_client);

        Ok(child.saved.fork_name().map(|name| Self { name, is_paused }))
    }
}

/// Fails with a transient error while the entity has an instance.
async fn check_stopped(target: &Target, id: &ChildId) -> Result<(), AccessError> {
    let child = id.clone();
    if target.member.read(move |node| node.is_held(&child)).await? {
        return Err(unavailable(&format!("the paused entity {id:?} has not stopped")).into());
    }
    Ok(())
}
