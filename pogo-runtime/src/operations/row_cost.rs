//! Computes the cost of a polled worker from its row (R21).

use std::{
    any::{Any, TypeId, type_name},
    sync::Arc,
};

use pogo_core::{node::Inspect, placement::cost_in, spec::ChildSpec};

/// A stored cost stays unless the new one differs by more than this part of it. Each change can move children.
const TOLERANCE_DIVISOR: u16 = 4;

/// The type of the rows of a list.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RowType {
    id: TypeId,
    name: &'static str,
}

impl RowType {
    pub(super) fn of<T: 'static>() -> Self {
        Self { id: TypeId::of::<T>(), name: type_name::<T>() }
    }
}

type Function = Arc<dyn Fn(&dyn Any) -> Option<u16> + Send + Sync>;

/// The argument of `Builder::cost_of`, without its type.
#[derive(Clone)]
pub(crate) struct RowCost {
    row_type: RowType,
    function: Function,
}

impl RowCost {
    pub(crate) fn new<T: 'static>(cost: impl Fn(&T) -> u16 + Send + Sync + 'static) -> Self {
        let function: Function = Arc::new(move |row| row.downcast_ref().map(&cost));
        Self { row_type: RowType::of::<T>(), function }
    }

    /// Fails with a description unless the function takes rows of this type.
    pub(super) fn check(&self, rows: RowType) -> Result<(), String> {
        if self.row_type.id == rows.id {
            return Ok(());
        }
        Err(format!(
            "its list has elements of the type `{}`, but the function takes `{}`",
            rows.name, self.row_type.name
        ))
    }

    pub(super) fn of(&self, row: &dyn Any) -> Option<u16> {
        (self.function)(row)
    }
}

/// Gives each spec its stored cost, unless the new one differs too much.
pub(super) fn keep_similar_costs(node: Inspect<'_>, specs: Vec<ChildSpec>) -> Vec<ChildSpec> {
    let with_stable_cost = |spec: ChildSpec| {
        let stored = node.spec(&spec.id).map(|stored| cost_in(&stored.labels));
        let new = cost_in(&spec.labels);

        match stored.filter(|stored| stored.abs_diff(new) <= stored / TOLERANCE_DIVISOR) {
            Some(stored) => spec.cost(stored),
            None => spec,
        }
    };
    specs.into_iter().map(with_stable_cost).collect()
}
