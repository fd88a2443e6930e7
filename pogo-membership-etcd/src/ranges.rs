//! Reads a range of keys at one revision, in pages, with work that grows linearly.
//!
//! For every page, etcd counts all keys up to the end of the range. Paging through one large range is therefore
//! quadratic, so the rest of a large range is split into the subtrees that follow the page.

use etcd_client::{GetOptions, KeyValue};
use pogo_backend::store::{JoinProgress, PageSize};

use crate::{connect::Connection, error::Failure};

/// The most keys per page.
pub(crate) const MAX_PAGE: usize = 4_096;
/// A range with more unread keys than this is split.
const SPLIT_ABOVE: usize = 2 * MAX_PAGE;

/// A source of pages.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pages<'a> {
    pub(crate) connection: &'a Connection,
    pub(crate) revision: i64,
    pub(crate) progress: Option<&'a JoinProgress>,
}

/// The part of a range that has not been read.
#[derive(Debug, Clone)]
pub(crate) struct UnreadRange {
    from: Vec<u8>,
    /// The ends of the unread subranges, with the nearest one last.
    ends: Vec<Vec<u8>>,
    page: PageSize,
    /// The number of keys, which the first page reports.
    count: Option<usize>,
}

impl UnreadRange {
    /// Returns the keys from `from` to `end`, to be read in pages of at most `max_page` keys.
    pub(crate) fn new(from: Vec<u8>, end: Vec<u8>, max_page: usize) -> Self {
        Self { from, ends: vec![end], page: PageSize::up_to(max_page), count: None }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ends.is_empty() || self.count == Some(0)
    }
}

impl Pages<'_> {
    /// Passes each key from `from` to `end` to `take`, in order. `take` returns the bytes that the key costs.
    pub(crate) async fn read(
        self,
        (from, end): (Vec<u8>, Vec<u8>),
        options: GetOptions,
        mut take: impl FnMut(&KeyValue) -> usize,
    ) -> Result<(), Failure> {
        let mut range = UnreadRange::new(from, end, MAX_PAGE);
        while !range.is_empty() {
            self.read_page(&mut range, &options, &mut take).await?;
        }
        Ok(())
    }

    /// Like [`read`](Self::read), but makes only one request. After a timeout, it only shrinks the next page.
    pub(crate) async fn read_page(
        self,
        range: &mut UnreadRange,
        options: &GetOptions,
        take: impl FnMut(&KeyValue) -> usize,
    ) -> Result<(), Failure> {
        let Some(end) = range.ends.last().cloned() else { return Ok(()) };
        let limit = i64::try_from(range.page.get()).unwrap_or(1);
        let options = options.clone().with_range(end.clone()).with_limit(limit);
        let options = Some(options.with_revision(self.revision));

        let response = match self.connection.get(range.from.clone(), options).await {
            Err(Failure::TimedOut(_)) if range.page.shrink() => return Ok(()),
            response => response?,
        };
        self.progress.inspect(|progress| progress.note());

        let kvs = response.kvs();
        let count = usize::try_from(response.count()).unwrap_or_default();
        range.page.adapt(kvs.len(), kvs.iter().map(take).sum());
        range.count = Some(range.count.unwrap_or(count).saturating_sub(kvs.len()));

        let Some((first, last)) = kvs.first().zip(kvs.last()).filter(|_| response.more()) else {
            range.from = end;
            range.ends.pop();
            return Ok(());
        };

        if count.saturating_sub(kvs.len()) > SPLIT_ABOVE {
            range.ends.extend(subtree_ends(first.key(), last.key(), &end));
        }
        range.from = [last.key(), &[0]].concat();
        Ok(())
    }
}

/// Returns the ends of the subtrees that contain the keys `first` and `last` and lie before `end`, farthest first.
fn subtree_ends(first: &[u8], last: &[u8], end: &[u8]) -> Vec<Vec<u8>> {
    let shared = first.iter().zip(last).take_while(|(one, other)| one == other).count();
    let prefixes = (1..=shared).filter_map(|len| last.get(..len));
    prefixes.map(end_of).filter(|subtree_end| subtree_end.as_slice() < end).collect()
}

/// Returns the exclusive end of the key range with this prefix. The prefix must not end in `0xff`.
pub(crate) fn end_of(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last = last.saturating_add(1);
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rest_of_a_range_is_split_at_each_level_above_the_page() {
        let ends = subtree_ends(b"s/r/1200", b"s/r/1267", b"s/r0");
        assert_eq!(ends, [b"s/r/2".to_vec(), b"s/r/13".to_vec()]);
    }
}
