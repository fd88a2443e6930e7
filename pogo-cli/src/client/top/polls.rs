//! Periodic requests for what events do not show.

use std::{collections::BTreeMap, future::pending, time::Duration};

use futures_util::{Stream, stream};
use hyper::Method;
use pogo::{ChildId, ChildInfo};
use pogo_http::kinds::Kinds;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::client::{api::Client, groups};

const KINDS_INTERVAL: Duration = Duration::from_secs(2);
const NOTES_INTERVAL: Duration = Duration::from_secs(3);
const SEARCH_INTERVAL: Duration = Duration::from_secs(3);
/// The pause in typing after which a search starts.
const TYPING_PAUSE: Duration = Duration::from_millis(150);

/// The result of one request. An error is its message.
#[derive(Debug)]
pub(super) enum Update {
    Kinds(Result<Kinds, String>),
    /// The notes of the replicas whose group has different specs.
    Notes(BTreeMap<ChildId, String>),
    /// The idle entities that match the search.
    Found(Result<Vec<ChildInfo>, String>),
}

/// Returns all updates. `queries` has the path that finds idle entities, while the user searches.
pub(super) fn updates(
    client: &Client,
    queries: watch::Receiver<Option<String>>,
) -> impl Stream<Item = Update> {
    stream::select(stream::select(kinds(client), notes(client)), found(client, queries))
}

fn kinds(client: &Client) -> impl Stream<Item = Update> {
    stream::unfold(Duration::ZERO, move |delay| async move {
        sleep(delay).await;
        let kinds = client.agent.request(Method::GET, "/v1/kinds", None).await;
        Some((Update::Kinds(kinds.map_err(|error| error.to_string())), KINDS_INTERVAL))
    })
}

fn notes(client: &Client) -> impl Stream<Item = Update> {
    stream::unfold(Duration::ZERO, move |delay| async move {
        sleep(delay).await;
        let notes = groups::spec_notes(client, groups::mixed_groups(client).await).await;
        Some((Update::Notes(notes), NOTES_INTERVAL))
    })
}

fn found(client: &Client, queries: watch::Receiver<Option<String>>) -> impl Stream<Item = Update> {
    stream::unfold((queries, SEARCH_INTERVAL), move |(mut queries, interval)| async move {
        let path = loop {
            let is_searching = queries.borrow().is_some();
            let refresh =
                async { if is_searching { sleep(interval).await } else { pending().await } };
            tokio::select! {
                changed = queries.changed() => changed.ok()?,
                () = refresh => {}
            }
            while matches!(timeout(TYPING_PAUSE, queries.changed()).await, Ok(Ok(()))) {}
            if let Some(path) = queries.borrow_and_update().clone() {
                break path;
            }
        };

        let began = Instant::now();
        let result = client.agent.request(Method::GET, &path, None).await;
        // The agent examines all children, so a slow response lengthens the interval.
        let interval = SEARCH_INTERVAL + began.elapsed() * 10;
        Some((Update::Found(result.map_err(|error| error.to_string())), (queries, interval)))
    })
}
