//! Expands `replicas: N` in a spec file into the children `ID-0` to `ID-(N-1)`.

use pogo::{ChildId, ChildSpec};
use serde_json::Value;

/// The label that holds the id from which a replica was expanded.
pub(crate) const REPLICA_OF: &str = "pogo.replica-of";
/// The label that holds a replica's index.
pub(crate) const REPLICA_INDEX: &str = "pogo.replica-index";
const MAX_REPLICAS: u64 = 100_000;

/// A spec as written in a file.
#[derive(Debug)]
pub(super) struct Template {
    pub(super) spec: ChildSpec,
    pub(super) replicas: Option<u64>,
}

impl Template {
    pub(super) fn parse(mut value: Value) -> Result<Self, String> {
        let replicas = value.as_object_mut().and_then(|fields| fields.remove("replicas"));
        let replicas = replicas.map(|given| {
            let count = given.as_u64().or_else(|| given.as_str()?.trim().parse().ok());
            count.filter(|count| *count <= MAX_REPLICAS).ok_or_else(|| {
                format!("`replicas` must be a whole number from 0 to {MAX_REPLICAS}, not {given}")
            })
        });
        let spec = super::spec(value).map_err(|error| {
            let lists_spec_keys = error.contains("`labels`, `grace`");
            if lists_spec_keys { error + ", `replicas`" } else { error }
        })?;
        Ok(Self { spec, replicas: replicas.transpose()? })
    }

    /// Returns the children. No spec depends on their number, so scaling restarts none of them.
    pub(super) fn expand(self) -> Result<Vec<ChildSpec>, String> {
        let Self { mut spec, replicas } = self;
        let Some(replicas) = replicas else { return Ok(vec![spec]) };
        let group = spec.id.to_string();
        if spec.placement.spread().is_none() && spec.placement.colocate().is_none() {
            spec = match spec.placement.spread_by().map(str::to_owned) {
                Some(label) => spec.spread_by(&group, label),
                None => spec.spread(&group),
            };
        }
        let spec = spec.label(REPLICA_OF, &group);
        let replica = |index: u64| {
            let mut replica = spec.clone().label(REPLICA_INDEX, index.to_string());
            replica.id = ChildId::new(format!("{group}-{index}")).map_err(|it| it.to_string())?;
            Ok(replica)
        };
        (0..replicas).map(replica).collect()
    }
}
