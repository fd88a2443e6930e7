//! Expands `replicas: N` in a spec file into the children `ID-0` to `ID-(N-1)`.

use pogo::{ChildId, ChildSpec};
use serde_json::Value;

/// The label that holds the id from which a replica was expanded.
pub(crate) const REPLICA_OF: &str = "pogo.replica-of";
/// The label that holds a replica's index.
pub(crate) const REPLICA_INDEX: &str = "pogo.replica-index";
const MAX_REPLICAS: u64 = 100_000;
/// The limits for all replicas of one command. They bound the memory that a small file can claim.
const MAX_TOTAL_REPLICAS: u64 = 200_000;
const MAX_TOTAL_MIB: u64 = 128;

/// The number and size of the replicas that templates will expand to.
#[derive(Debug, Default)]
pub(super) struct ReplicaTotal {
    count: u64,
    bytes: u64,
}

impl ReplicaTotal {
    /// Counts the replicas of `template`, and fails if they exceed a limit.
    pub(super) fn add(&mut self, template: &Template) -> Result<(), String> {
        let Some(replicas) = template.replicas else { return Ok(()) };
        let json = serde_json::to_vec(&template.spec).map_err(|error| error.to_string())?;
        self.count += replicas;
        self.bytes += replicas * json.len() as u64;
        if self.count > MAX_TOTAL_REPLICAS || self.bytes > MAX_TOTAL_MIB << 20 {
            return Err(format!(
                "`replicas` exceeds the total of {MAX_TOTAL_REPLICAS} replicas or {MAX_TOTAL_MIB} MiB \
                 of specs for one command: lower the number, or split the specs over several commands"
            ));
        }
        Ok(())
    }
}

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
