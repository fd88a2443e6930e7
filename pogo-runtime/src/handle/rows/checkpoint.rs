//! Reads from an entity's checkpoint what its row must record, without the code of its kind.

use serde::{Deserialize, de::IgnoredAny};

use crate::host::{OutboxStatus, Workload};

/// Returns the work that a checkpoint needs. The tests of `pogo-entity` check that this reads its format correctly.
pub(crate) fn workload_of(checkpoint: &[u8]) -> Workload {
    /// An entity omits each of these fields if it is empty.
    #[derive(Deserialize)]
    struct Fields {
        #[serde(rename = "entity_format")]
        _format: u32,
        #[serde(default, deserialize_with = "is_present")]
        state: bool,
        #[serde(default, deserialize_with = "is_present")]
        outbox: bool,
        #[serde(default, deserialize_with = "is_present")]
        inbox: bool,
    }

    fn is_present<'de, D: serde::Deserializer<'de>>(value: D) -> Result<bool, D::Error> {
        IgnoredAny::deserialize(value).map(|_| true)
    }

    match serde_json::from_slice(checkpoint) {
        Ok(Fields { outbox: true, .. }) => Workload::Outbox,
        Ok(Fields { state: false, inbox: false, .. }) => Workload::Cleanup,
        Ok(_) | Err(_) => Workload::None,
    }
}

/// Returns the status of the outbox in a checkpoint that has not run yet.
pub(crate) fn outbox_of(checkpoint: &[u8]) -> OutboxStatus {
    #[derive(Deserialize)]
    struct Fields {
        outbox: Vec<Route>,
    }

    #[derive(Deserialize)]
    struct Route {
        to: Target,
    }

    #[derive(Deserialize)]
    struct Target {
        effect: Option<IgnoredAny>,
    }

    let has_only_effects = serde_json::from_slice(checkpoint)
        .is_ok_and(|Fields { outbox }| outbox.iter().all(|route| route.to.effect.is_some()));
    OutboxStatus { has_only_effects, retry: None }
}
