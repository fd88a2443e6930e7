//! Runs the code of one entity type for the runner. This is all that the runner needs to have compiled for each type.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use pogo_runtime::Exit;
use serde_json::value::RawValue;

use crate::{
    Context, EffectContext, Entity, Handlers,
    arguments::Arguments,
    context::{Changes, Scope},
    error::Failure,
    json::{self, Raw, round_trip},
    kind::{Instance, Kind, Responding, Settings},
    space,
    table::Table,
    warnings::Warnings,
};

/// What all entities `E` on a member share.
pub(crate) struct Definition<E: Entity> {
    pub(crate) shared: E::Shared,
    pub(crate) handlers: Handlers<E>,
    warnings: Warnings,
}

impl<E: Entity> Definition<E> {
    pub(crate) fn new(shared: E::Shared) -> Arc<Self> {
        Arc::new(Self { shared, handlers: Handlers::of_entity(), warnings: Warnings::default() })
    }
}

impl<E: Entity> Kind for Definition<E> {
    fn settings(&self) -> &'static Settings {
        Settings::of::<E>()
    }

    fn table(&self) -> &Table {
        &self.handlers.table
    }

    fn warnings(&self) -> &Warnings {
        &self.warnings
    }

    fn load(
        self: Arc<Self>,
        json: Option<&RawValue>,
        scope: Scope,
    ) -> Result<Box<dyn Instance>, Failure> {
        let state = match json {
            Some(json) => json::decode(json).map_err(Failure::invalid_value)?,
            None => E::default(),
        };

        let cx = Context { scope, definition: Arc::clone(&self) };
        Ok(Box::new(Decoded { state, cx, definition: self }))
    }

    fn run_effect<'a>(
        &'a self,
        index: usize,
        args: &'a RawValue,
        cx: EffectContext,
    ) -> Option<BoxFuture<'a, Result<Raw, Failure>>> {
        Some(self.handlers.effects.get(index)?(&self.shared, args, cx))
    }
}

struct Decoded<E: Entity> {
    state: E,
    cx: Context<E>,
    /// The same as in `cx`, which a running handler has borrowed.
    definition: Arc<Definition<E>>,
}

impl<E: Entity> Instance for Decoded<E> {
    fn changes(&mut self) -> &mut Changes {
        &mut self.cx.scope.changes
    }

    fn call<'a>(&'a mut self, index: usize, arguments: Arguments<'a>) -> Option<Responding<'a>> {
        let arguments = arguments.ignoring(E::REMOVED_FIELDS);
        Some(self.definition.handlers.methods.get(index)?(&mut self.state, arguments, &mut self.cx))
    }

    fn alarm(&mut self) -> BoxFuture<'_, Exit> {
        Box::pin(self.state.alarm(&mut self.cx))
    }

    fn round_trip(&mut self) -> Result<Raw, Failure> {
        let (json, copy) = round_trip(&self.state, "the state", space::STATE_BYTES)?;
        self.state = copy;
        Ok(json)
    }
}
