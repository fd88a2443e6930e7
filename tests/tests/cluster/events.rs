//! Reading a member's stream of events.

use std::assert_matches;

use pogo::{
    Supervisor,
    monitor::{Event, EventItem, Events},
};
use tokio::time::timeout;

use super::WITHIN;

/// Subscribes to a member's events and skips the initial snapshot.
pub(crate) async fn listen(member: &Supervisor) -> Events {
    let mut events = member.events();
    let first = timeout(WITHIN, events.next()).await.expect("timed out waiting for the snapshot");
    assert_matches!(first, Some(EventItem::Snapshot(_)));
    events
}

/// Waits for the first event for which the closure returns `Some`.
pub(crate) async fn next<T>(events: &mut Events, mut poll: impl FnMut(Event) -> Option<T>) -> T {
    let found = timeout(WITHIN, async {
        loop {
            match events.next().await {
                Some(EventItem::Event(event)) => {
                    if let Some(found) = poll(event) {
                        return found;
                    }
                }
                other => panic!("expected an event: {other:?}"),
            }
        }
    });
    found.await.expect("timed out waiting for the event")
}
