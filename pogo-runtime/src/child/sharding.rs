//! What a sharded kind needs beside its entities' code: the kind and the specs of its shards (R45).

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pogo_core::{
    id::{ChildId, Kind},
    node::AllowList,
    shard::{self, ShardArgs},
    spec::{Args, ChildSpec, Exclusivity, SpecError},
};

use super::{
    context::ChildContext, definition::Exit, entity_support::EntitySettings, kinds::Runnable,
    run::Run,
};
use crate::{
    host::{HostInput, OutboxStatus, is_hosted},
    messages::notice::HostNotice,
};

/// Makes a member offer the kind of some shards. The host acts as their runs.
pub(super) struct ShardKind;

impl Runnable for ShardKind {
    fn has_state(&self) -> bool {
        true
    }

    fn check(&self, _: &Args) -> Result<(), String> {
        Err("only a member that registers the sharded kind creates its shards".to_owned())
    }

    fn accepts(&self, _: &Args) -> Result<(), String> {
        Ok(())
    }

    fn allow_list(&self) -> Option<AllowList> {
        None
    }

    fn start(&self, _: Arc<Run>) -> BoxFuture<'static, Result<Exit, String>> {
        Box::pin(async { Err("this backend has no rows".to_owned()) })
    }
}

impl EntitySettings {
    /// Returns the spec of an arbitrary entity, which applies to the shards, or why the kind cannot be sharded.
    pub(crate) fn shard_template(self, kind: &Kind) -> Result<ChildSpec, &'static str> {
        if kind.as_str().contains('/') || shard::shard_kind(kind.as_str()).is_err() {
            return Err("the name of a sharded kind must have at most 58 bytes, and no `/`");
        }

        let template = self.sample(kind).ok_or(
            "`configure` panics for the name \"0\", from which the shards get their placement",
        )?;
        check_entity(&template, &template)?;
        Ok(template)
    }
}

/// Checks that an entity's `spec` asks for nothing that its shard cannot provide.
pub(crate) fn check_entity(spec: &ChildSpec, template: &ChildSpec) -> Result<(), &'static str> {
    let placement = &spec.placement;
    if spec.exclusivity.is_some() || placement.spread().or_else(|| placement.colocate()).is_some() {
        Err("a sharded entity has no exclusivity and no group: remove that from `configure`")
    } else if *placement != template.placement {
        Err(
            "sharded entities are placed with their shards: make the placement in `configure` the same for all names",
        )
    } else if spec.id.as_str().split_once('/').is_none_or(|(kind, _)| kind != spec.kind.as_str()) {
        Err("the id of a sharded entity must begin with its kind: do not change it in `configure`")
    } else {
        Ok(())
    }
}

pub(crate) fn shard_spec(template: &ChildSpec, args: ShardArgs) -> Result<ChildSpec, SpecError> {
    let kind = template.kind.as_str();
    let id = shard::shard_id(kind, args.shard)?;

    let mut spec = ChildSpec::of_kind(id, shard::shard_kind(kind)?, Args::new(&args)?);
    spec.placement = template.placement.clone();
    Ok(spec.shutdown(template.shutdown).exclusivity(Exclusivity::Available))
}

/// The row from which a sharded entity starts. Its run takes each part once, so that it keeps no second copy of its state.
#[derive(Debug, Default)]
pub(super) struct LoadedRow {
    checkpoint: Option<Bytes>,
    outbox: OutboxStatus,
}

impl Run {
    pub(crate) fn inherit_row(&self, checkpoint: Option<Bytes>, outbox: OutboxStatus) {
        self.control().loaded = Some(Box::new(LoadedRow { checkpoint, outbox }));
    }

    /// Returns the inherited checkpoint. That of a sharded entity is returned only once.
    pub(super) fn inherited_checkpoint(&self) -> Option<Bytes> {
        self.start.inherited.clone().or_else(|| self.control().loaded.as_mut()?.checkpoint.take())
    }
}

impl<S> ChildContext<S> {
    /// Returns the inherited outbox, and frees the rest of the row.
    pub(crate) fn take_inherited_outbox(&self) -> OutboxStatus {
        self.run.control().loaded.take().unwrap_or_default().outbox
    }

    /// Sends an input about this entity to the host. Does nothing if the entity is a child.
    pub(crate) fn notify_host(&self, input: impl FnOnce(ChildId) -> HostInput) {
        if is_hosted(self.run()) {
            self.run.notify(HostNotice::Input(input(self.id().clone())).into());
        }
    }
}
