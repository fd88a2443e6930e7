//! The event feed: a snapshot, and then the log from the snapshot's revision. After a gap in the log, it starts over.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream, stream::BoxStream};
use pogo::backend::{
    membership::{DownReason, Event, Health},
    record::Key,
};
use tokio::time::sleep;

use super::{
    lease::Lease,
    store::{Result, Revision},
    table::{Change, MEMBERS, OWNED, RECORDS, Table, decode},
};

/// Time between reads of the log.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

struct Feed {
    lease: Arc<Lease>,
    /// The last commit whose events have been queued.
    position: Revision,
    pending: VecDeque<Event>,
    health: Health,
}

/// Reads the first snapshot, and returns the session's events.
pub(crate) async fn open(lease: Arc<Lease>) -> Result<BoxStream<'static, Event>> {
    let mut feed = Feed { lease, position: 0, pending: VecDeque::new(), health: Health::Healthy };
    feed.read_snapshot().await?;

    let events = stream::unfold(Some(feed), |feed| async move {
        let mut feed = feed?;
        let event = feed.next().await;
        let rest = (event != Event::Evicted).then_some(feed);
        Some((event, rest))
    });
    Ok(events.boxed())
}

impl Feed {
    async fn next(&mut self) -> Event {
        loop {
            if let Some(event) = self.pending.pop_front() {
                return event;
            }

            sleep(POLL_INTERVAL).await;
            let health = match self.read_log().await {
                Ok(()) => Health::Healthy,
                Err(error) => Health::Degraded { reason: error.to_string() },
            };
            if health != self.health {
                self.health = health.clone();
                return Event::Health(health);
            }
        }
    }

    async fn read_log(&mut self) -> Result<()> {
        let Table { store, scope } = &self.lease.table;
        let entries = store.log(scope, self.position).await?;

        for entry in entries {
            // A gap means that the store has discarded entries that this feed has not read.
            if entry.revision != self.position + 1 {
                return self.read_snapshot().await;
            }

            self.queue(decode(&entry.value)?);
            self.position = entry.revision;
        }
        Ok(())
    }

    async fn read_snapshot(&mut self) -> Result<()> {
        let Table { store, scope } = &self.lease.table;
        let (revision, rows) = store.list(scope, "").await?;

        // The keys are sorted, so every member precedes its owned records.
        let mut changes = Vec::new();
        for (key, row) in rows {
            if key.starts_with(MEMBERS) {
                changes.push(Change::Up(decode(&row.value)?));
            } else if key.starts_with(OWNED) {
                let (owner, update) = decode(&row.value)?;
                changes.push(Change::Owned(owner, vec![update]));
            } else if let Some(key) = key.strip_prefix(RECORDS) {
                changes.push(Change::Shared(Key::new(key), decode(&row.value)?));
            }
        }

        self.position = revision;
        self.pending.push_back(Event::Reset { rolled_back: false });

        let is_still_member = changes
            .iter()
            .any(|change| matches!(change, Change::Up(info) if info.id == self.lease.me));
        if is_still_member {
            self.queue(changes);
            self.pending.push_back(Event::Synced);
        } else {
            self.pending.push_back(Event::Evicted);
        }
        Ok(())
    }

    fn queue(&mut self, changes: Vec<Change>) {
        let me = &self.lease.me;
        for change in changes {
            let event = match change {
                Change::Owned(id, _) | Change::Down(id, DownReason::Left) if id == *me => continue,
                Change::Down(id, _) if id == *me => Event::Evicted,
                Change::Down(id, reason) => Event::MemberDown(id, reason),
                Change::Up(info) => Event::MemberUp(info),
                Change::Owned(id, updates) => Event::Owned(id, updates),
                Change::Shared(key, record) => Event::Shared(vec![(key, record)]),
                Change::Collected(key) => Event::SharedGone(vec![key]),
                Change::ClaimFree(key) => Event::ClaimFree(vec![key]),
            };
            self.pending.push_back(event);
        }
    }
}
