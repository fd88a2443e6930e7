//! The pages in which [`SharedRecords::dump`](super::SharedRecords::dump) returns all records as of one instant.

use std::{any::Any, fmt, panic::RefUnwindSafe, sync::Arc};

use super::rows::{Contents, Home, RowHead};
use crate::record::{Key, Record};

/// A part of a dump. Applied in order, the pages of a dump yield the records as of one instant.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct DumpPage {
    /// Records in any order. An item replaces earlier ones with its key, and `None` removes them.
    pub records: Vec<(Key, Option<Record>)>,
    /// The position of the next page, or `None` if this one is the last.
    pub next: Option<DumpCursor>,
    /// Sharded kinds. The pages of a dump have all of them.
    #[doc(hidden)]
    pub homes: Vec<Home>,
    /// Rows, without tombstones. All pages together have each one once, in the order of their ids.
    #[doc(hidden)]
    pub rows: Vec<(RowHead, Contents)>,
}

impl DumpPage {
    /// Creates a page that is followed by the one at `next`, if there is one.
    pub const fn new(records: Vec<(Key, Option<Record>)>, next: Option<DumpCursor>) -> Self {
        Self { records, next, homes: Vec::new(), rows: Vec::new() }
    }

    /// Creates the only page of a dump.
    pub fn whole(records: impl IntoIterator<Item = (Key, Record)>) -> Self {
        Self::new(records.into_iter().map(|(key, record)| (key, Some(record))).collect(), None)
    }
}

/// The position of a dump, in a type that the backend chooses. The caller drops it if it abandons the dump.
#[derive(Clone)]
pub struct DumpCursor(Arc<dyn Any + Send + Sync + RefUnwindSafe>);

impl DumpCursor {
    /// Wraps a backend's position.
    pub fn new(position: impl Any + Send + Sync + RefUnwindSafe) -> Self {
        Self(Arc::new(position))
    }

    /// Returns the position, or `None` if it has another type.
    pub fn position<T: Any>(&self) -> Option<&T> {
        let position: &dyn Any = &*self.0;
        position.downcast_ref()
    }
}

impl fmt::Debug for DumpCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DumpCursor").finish_non_exhaustive()
    }
}
