//! The part of a listing that a request asks for: `?prefix=P&after=ID&limit=N`.

use std::num::NonZeroUsize;

use pogo_core::{
    id::ChildId,
    node::{ChildInfo, Listing},
};
use pogo_runtime::{Stopped, Supervisor};

/// How much larger each read is than the one before, while other filters reject its children.
const GROWTH: usize = 8;

/// A range of ids, and the most children to return from it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Paging {
    pub(super) prefix: Option<String>,
    pub(super) after: Option<ChildId>,
    limit: Option<NonZeroUsize>,
}

impl Paging {
    /// The names of the query parameters.
    pub(crate) const PARAMETERS: [&str; 3] = ["prefix", "after", "limit"];

    /// Sets one of the [`PARAMETERS`](Self::PARAMETERS).
    pub(crate) fn set(&mut self, name: &str, value: String) -> Result<(), String> {
        let is_repeated = match name {
            "prefix" => self.prefix.replace(value).is_some(),
            // A loop can then begin with an empty variable.
            "after" if value.is_empty() => false,
            "after" => {
                let id =
                    ChildId::new(value).map_err(|error| format!("invalid `after`: {error}"))?;
                self.after.replace(id).is_some()
            }
            _ => {
                let invalid =
                    |_error| format!("invalid `limit` {value:?}: expected a number of at least 1");
                self.limit.replace(value.parse().map_err(invalid)?).is_some()
            }
        };
        if is_repeated { Err(format!("`{name}` may be given only once")) } else { Ok(()) }
    }

    /// Returns `usize::MAX` if the request has no limit.
    pub(super) fn limit(&self) -> usize {
        self.limit.map_or(usize::MAX, NonZeroUsize::get)
    }

    pub(super) fn includes(&self, id: &ChildId) -> bool {
        id.as_str().starts_with(self.prefix.as_deref().unwrap_or_default())
            && Some(id) > self.after.as_ref()
    }

    /// Returns the first children of the range that `matches` accepts, sorted by id.
    pub(crate) async fn read(
        &self,
        supervisor: &Supervisor<()>,
        listing: Listing,
        matches: impl Fn(&ChildInfo) -> bool,
    ) -> Result<Vec<ChildInfo>, Stopped> {
        let prefix = self.prefix.as_deref().unwrap_or_default();
        let limit = self.limit();
        if listing != Listing::Global || *self == Self::default() {
            let mut children = supervisor.which_children(listing).await?;
            children.retain(|child| self.includes(&child.id) && matches(child));
            children.truncate(limit);
            return Ok(children);
        }
        let mut children = Vec::new();
        let mut after = self.after.clone();
        let mut size = limit;
        loop {
            let page = supervisor.children_page(prefix, after.as_ref(), size).await?;
            let is_last = page.len() < size;
            after = page.last().map(|child| child.id.clone());
            children.extend(page.into_iter().filter(&matches).take(limit - children.len()));
            if is_last || children.len() == limit {
                return Ok(children);
            }
            size = size.saturating_mul(GROWTH);
        }
    }
}
