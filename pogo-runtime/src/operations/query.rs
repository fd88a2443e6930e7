//! The query of a polled list, without the type of its rows.

use std::fmt::Display;

use futures_util::{TryFuture, TryFutureExt as _, future::BoxFuture};
use pogo_core::spec::{Args, SpecError};
use serde::Serialize;

use super::row_cost::{RowCost, RowType};
use crate::child::definition::ChildError;

/// An element of the list that a query returns. Under this name it is known to be `'static`, which callers do not have to state.
type Element<Fut> = <<Fut as TryFuture>::Ok as IntoIterator>::Item;

type Loading = BoxFuture<'static, Result<Vec<Row>, ChildError>>;

pub(super) struct Row {
    pub(super) key: String,
    pub(super) args: Result<Args, SpecError>,
    pub(super) cost: Option<u16>,
}

impl Row {
    fn new(element: &(impl Display + Serialize), cost: Option<u16>) -> Self {
        Self { key: element.to_string(), args: Args::new(element), cost }
    }
}

pub(crate) struct Query {
    load: Box<dyn Fn(Option<RowCost>) -> Loading + Send + Sync>,
    row_type: RowType,
    cost: Option<RowCost>,
    /// Whether the query returns a cost beside each row.
    is_weighted: bool,
}

impl Query {
    pub(crate) fn of<Fut>(load: impl Fn() -> Fut + Send + Sync + 'static) -> Self
    where
        Fut: TryFuture<Ok: IntoIterator, Error: Into<ChildError>> + Send + 'static,
        Element<Fut>: Display + Serialize,
    {
        let load = Box::new(move |cost: Option<RowCost>| -> Loading {
            let loading = load().map_err(Into::<ChildError>::into);
            Box::pin(async move {
                let elements = loading.await?;
                let to_row = |element: Element<Fut>| {
                    Row::new(&element, cost.as_ref().and_then(|cost| cost.of(&element)))
                };
                Ok(elements.into_iter().map(to_row).collect())
            })
        });

        Self { load, row_type: RowType::of::<Element<Fut>>(), cost: None, is_weighted: false }
    }

    /// Like [`Query::of`], for a query that returns a cost beside each row.
    pub(crate) fn weighted<T, E, Fut>(load: impl Fn() -> Fut + Send + Sync + 'static) -> Self
    where
        Fut: Future<Output = Result<Vec<(T, u16)>, E>> + Send + 'static,
        T: Display + Serialize + 'static,
        E: Into<ChildError>,
    {
        let load = Box::new(move |_: Option<RowCost>| -> Loading {
            let loading = load();
            Box::pin(async move {
                let pairs = loading.await.map_err(Into::into)?;
                Ok(pairs.iter().map(|(element, cost)| Row::new(element, Some(*cost))).collect())
            })
        });

        Self { load, row_type: RowType::of::<T>(), cost: None, is_weighted: true }
    }

    /// Fails with a description if `cost` takes another type of row, or if the rows already have costs.
    pub(crate) fn set_cost(&mut self, cost: RowCost) -> Result<(), String> {
        if self.is_weighted {
            return Err("its query already returns the costs".to_owned());
        }

        cost.check(self.row_type)?;
        self.cost = Some(cost);
        Ok(())
    }

    pub(super) const fn has_costs(&self) -> bool {
        self.is_weighted || self.cost.is_some()
    }

    pub(super) fn run(&self) -> Loading {
        (self.load)(self.cost.clone())
    }
}
