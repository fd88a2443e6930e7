//! Reads a range of keys at one revision, in pages, with work that grows linearly.
//!
//! For every page, etcd counts all keys up to the end of the range. Paging through one large range is therefore
//! quadratic, so the rest of a large range is split into the subtrees that follow the page.

use etcd_client::{GetOptions, KeyValue};
use pogo_core::store::{JoinProgress, PageSize};

use crate::{connect::Connection, error::Failure};

/// The most keys per page.
const MAX_PAGE: usize = 4_096;
/// A range with more unread keys than this is split.
const SPLIT_ABOVE: usize = 2 * MAX_PAGE;

/// A source of pages.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pages<'a> {
    pub(crate) connection: &'a Connection,
    pub(crate) revision: i64,
    pub(crate) progress: Option<&'a JoinProgress>,
}

impl Pages<'_> {
    /// Passes each key from `from` to `end` to `take`, in order. `take` returns the bytes that the key costs.
    pub(crate) async fn read(
        self,
        (mut from, end): (Vec<u8>, Vec<u8>),
        options: GetOptions,
        mut take: impl FnMut(&KeyValue) -> usize,
    ) -> Result<(), Failure> {
        // The ends of the unread ranges, with the nearest one last.
        let mut ends = vec![end];
        let mut page = PageSize::up_to(MAX_PAGE);
        let mut unread = None;
        while let Some(end) = ends.last().filter(|_| unread != Some(0)).cloned() {
            let limit = i64::try_from(page.get()).unwrap_or(1);
            let options = options.clone().with_range(end.clone()).with_limit(limit);
            let response = match self
                .connection
                .get(from.clone(), Some(options.with_revision(self.revision)))
                .await
            {
                Err(Failure::TimedOut(_)) if page.shrink() => continue,
                response => response?,
            };
            self.progress.inspect(|it| it.note());
            let kvs = response.kvs();
            let count = usize::try_from(response.count()).unwrap_or_default();
            page.adapt(kvs.len(), kvs.iter().map(&mut take).sum());
            unread = Some(unread.unwrap_or(count).saturating_sub(kvs.len()));
            let Some((first, last)) = kvs.first().zip(kvs.last()).filter(|_| response.more())
            else {
                from = end;
                ends.pop();
                continue;
            };
            if count.saturating_sub(kvs.len()) > SPLIT_ABOVE {
                ends.extend(subtree_ends(first.key(), last.key(), &end));
            }
            from = [last.key(), &[0]].concat();
        }
        Ok(())
    }
}

/// Returns the ends of the subtrees that contain the keys `first` and `last` and lie before `end`, farthest first.
fn subtree_ends(first: &[u8], last: &[u8], end: &[u8]) -> Vec<Vec<u8>> {
    let shared = first.iter().zip(last).take_while(|(one, other)| one == other).count();
    let prefixes = (1..=shared).filter_map(|len| last.get(..len));
    prefixes.map(end_of).filter(|it| it.as_slice() < end).collect()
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
