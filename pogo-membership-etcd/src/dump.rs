//! Reads all shared records at one revision, for an exact snapshot.

use etcd_client::{GetOptions, KeyValue};
use pogo_backend::store::decode;
use pogo_core::{
    membership::{DumpCursor, DumpPage, MembershipError},
    record::Key,
};

use crate::{
    connect::revision,
    error::{Intent, unavailable},
    keys::{Keys, ParsedKey},
    ranges::{MAX_PAGE, Pages, UnreadRange, end_of},
    session::Shared,
};

/// The most keys per page in a range with states, each of which may have a megabyte.
const MAX_STATES: usize = 64;
/// The expected size of a page in bytes, which sends it over the connection for large requests.
const PAGE_BYTES: usize = 1024 * 1024;

#[derive(Clone)]
struct Position {
    /// Identifies the session. After a loss of data, another session would find other records at the revision.
    lease: i64,
    revision: i64,
    /// The next range is the last one.
    ranges: Vec<UnreadRange>,
}

pub(crate) async fn page(
    shared: &Shared,
    cursor: Option<DumpCursor>,
) -> Result<DumpPage, MembershipError> {
    let mut position = match cursor {
        None => Position {
            lease: shared.lease,
            revision: revision(shared.get(shared.keys.epoch(), None).await?.header()),
            ranges: ranges(&shared.keys),
        },
        Some(cursor) => {
            let position =
                cursor.position::<Position>().filter(|position| position.lease == shared.lease);
            position.cloned().ok_or_else(|| unavailable("this member rejoined during the read"))?
        }
    };

    let mut records = Vec::new();
    if let Some(range) = position.ranges.last_mut() {
        let take = |kv: &KeyValue| {
            if let Some(ParsedKey::Shared(key)) = shared.keys.parse(kv.key()) {
                records.push((key, decode(kv.key(), kv.value())));
            }
            kv.key().len() + kv.value().len()
        };

        let admitted = shared.admit(PAGE_BYTES).await?;
        let connection = &admitted.connection;
        let pages = Pages { connection, revision: position.revision, progress: None };
        // A failure only ends the dump. The session's own requests find out whether its connection works.
        let read = pages.read_page(range, &GetOptions::new(), take).await;
        read.map_err(|failure| failure.into_error(Intent::Read, 0))?;
    }

    position.ranges.retain(|range| !range.is_empty());
    let next = (!position.ranges.is_empty()).then(|| DumpCursor::new(position));
    Ok(DumpPage::new(records, next))
}

/// Splits the shared records, so that a page that has grown on small specs does not continue into forks or states.
fn ranges(keys: &Keys) -> Vec<UnreadRange> {
    let key = |text: &str| keys.shared(&Key::new(text)).into_bytes();
    vec![
        UnreadRange::new(key("state/"), end_of(&key("")), MAX_STATES),
        UnreadRange::new(key("member/"), key("state/"), MAX_PAGE),
        UnreadRange::new(key(""), key("member/"), MAX_STATES),
    ]
}
