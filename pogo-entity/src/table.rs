//! The names and signatures of a kind's handlers and effects.

use std::{any::TypeId, fmt};

use pogo_runtime::internal::entity_metrics::HandlerIndex;
use serde_json::value::RawValue;

use crate::{
    Cause, Response,
    arguments::{Arguments, Parameters},
    error::Failure,
    kind::Instance,
};

/// A function of the application. Each has a type of its own, with which a caller finds its name.
#[derive(Clone, Copy)]
pub(crate) struct Function {
    id: TypeId,
    path: &'static str,
}

impl Function {
    pub(crate) fn of<F: 'static>() -> Self {
        Self { id: TypeId::of::<F>(), path: std::any::type_name::<F>() }
    }
}

pub(crate) struct Handler {
    pub(crate) name: &'static str,
    pub(crate) is_write: bool,
    /// `None` for a listed handler, which takes all of the JSON as its single argument.
    parameters: Option<Parameters>,
    /// The position of its code in [`Handlers`](crate::Handlers).
    pub(crate) index: usize,
    function: TypeId,
}

impl Handler {
    pub(crate) fn parameters(&self) -> Parameters {
        self.parameters.unwrap_or(Parameters { required: 1, total: 1 })
    }

    pub(crate) fn arguments<'a>(&self, json: &'a RawValue) -> Result<Arguments<'a>, Failure> {
        self.parameters.map_or_else(
            || Ok(Arguments::single(json)),
            |parameters| Arguments::split(json, parameters),
        )
    }

    /// Decodes the arguments, runs the handler and encodes its result.
    pub(crate) async fn run(
        &self,
        instance: &mut dyn Instance,
        args: &RawValue,
    ) -> Result<Response, Failure> {
        let missing = || Failure::temporary(Cause::UnknownHandler, "the handler has no code");
        instance.call(self.index, self.arguments(args)?).ok_or_else(missing)?.await
    }
}

#[derive(Default)]
pub(crate) struct Table {
    handlers: Vec<Handler>,
    effects: Vec<(&'static str, TypeId)>,
    pub(crate) unordered_effects: Vec<&'static str>,
}

impl Table {
    pub(crate) fn add_handler(
        &mut self,
        name: &'static str,
        function: Function,
        is_write: bool,
        parameters: Option<Parameters>,
    ) {
        let index = self.handlers.len();
        self.handlers.push(Handler { name, is_write, parameters, index, function: function.id });
    }

    pub(crate) fn add_effect(&mut self, name: &'static str, function: Function) {
        self.effects.push((name, function.id));
    }

    pub(crate) fn handler(&self, name: &str) -> Option<&Handler> {
        self.handlers.iter().find(|handler| handler.name == name)
    }

    /// Like [`handler`](Self::handler), and also returns the index under which a turn is counted.
    pub(crate) fn find(&self, name: &str) -> (HandlerIndex, Option<&Handler>) {
        let found = self.handler(name);
        (found.map_or(HandlerIndex::UNKNOWN, |handler| HandlerIndex::listed(handler.index)), found)
    }

    /// Returns the position of an effect's code in [`Handlers`](crate::Handlers).
    pub(crate) fn effect(&self, name: &str) -> Option<usize> {
        self.effects.iter().position(|(listed, _)| *listed == name)
    }

    /// Returns the names under which turns and effects are counted.
    pub(crate) fn labels(&self) -> Vec<&'static str> {
        self.functions().map(|(name, _)| name).collect()
    }

    /// Returns the index under which the attempts of the effect at `index` are counted.
    pub(crate) const fn effect_label(&self, index: usize) -> HandlerIndex {
        HandlerIndex::listed(self.handlers.len() + index)
    }

    /// Returns the name of a handler or an effect.
    pub(crate) fn name_of(&self, function: Function) -> Result<&'static str, Failure> {
        let found = self.functions().find(|(_, id)| *id == function.id);
        found.map(|(name, _)| name).ok_or_else(|| {
            let reason = format!(
                "`{}` is not listed in `Entity::handlers`, or in the block with the attribute",
                function.path
            );
            Failure::permanent(Cause::InvalidRequest, reason)
        })
    }

    /// Returns a name that two different functions have.
    pub(crate) fn duplicate(&self) -> Option<&'static str> {
        let is_shared =
            |name, function| self.functions().any(|(listed, id)| listed == name && id != function);
        self.functions().find(|&(name, function)| is_shared(name, function)).map(|(name, _)| name)
    }

    fn functions(&self) -> impl Iterator<Item = (&'static str, TypeId)> {
        let handlers = self.handlers.iter().map(|handler| (handler.name, handler.function));
        handlers.chain(self.effects.iter().copied())
    }
}

/// Lists the names of the handlers.
impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.handlers.iter().map(|handler| handler.name)).finish()
    }
}
