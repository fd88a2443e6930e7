//! The stored states of all children, for an invariant across entities.

use std::{collections::BTreeMap, error::Error};

use pogo_core::{id::ChildId, node::Listing};
use pogo_entity::Entity;
use pogo_runtime::{
    ChildStateError,
    internal::{StateScan, sharding::sharded_kinds},
};
use serde_json::Value;

use super::{Member, workload::Checkpoint};

/// The stored states of a cluster that has settled. [`FaultTest::invariant`](super::FaultTest::invariant) checks them.
#[derive(Debug)]
pub struct States(BTreeMap<ChildId, String>);

impl States {
    /// Reads all states without waking a child.
    pub(super) async fn read(member: &Member) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let mut states = BTreeMap::new();
        for child in member.which_children(Listing::Global).await? {
            let current = match member.child_state(&child.id).await {
                Err(ChildStateError::NotFound { .. }) => None,
                state => state?.current,
            };
            states.extend(current.map(|it| (child.id, it.state.get().to_owned())));
        }

        for kind in sharded_kinds(member) {
            let mut scan = StateScan::new(member, kind.as_str(), format!("{kind}/"));
            while let Some(rows) = scan.next_batch().await? {
                states.extend(
                    rows.into_iter().filter_map(|(id, it)| Some((id, it?.get().to_owned()))),
                );
            }
        }
        Ok(Self(states))
    }

    /// Returns an entity whose outbox is not empty.
    pub(super) fn pending_sender(&self) -> Option<&ChildId> {
        let has_outbox =
            |it: Value| it.get("entity_format").is_some() && it.get("outbox").is_some();
        self.0.iter().find(|(_, json)| json.parse().is_ok_and(has_outbox)).map(|(id, _)| id)
    }

    /// Returns the existing entities of one kind by name, including those that handlers have created.
    ///
    /// # Errors
    /// Returns a message if a stored state is not a valid `E`.
    pub fn of<E: Entity>(&self) -> Result<BTreeMap<String, E>, String> {
        let prefix = format!("{}/", E::KIND);
        let mut entities = BTreeMap::new();
        for (id, json) in &self.0 {
            let Some(name) = id.as_str().strip_prefix(&prefix) else { continue };
            let stored: Checkpoint<E> = serde_json::from_str(json)
                .map_err(|error| format!("the state of {id} cannot be decoded: {error}"))?;
            entities.extend(stored.state.map(|it| (name.to_owned(), it)));
        }
        Ok(entities)
    }
}
