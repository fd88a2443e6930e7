//! `Builder::cost_of` and `max_starts`. The simulator tests placement and pacing under faults.

use std::{fmt, future, io, sync::Arc, time::Duration};

use pogo_core::node::Listing;
use pogo_runtime::ChildContext;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, watch};

use crate::cluster::{Builder, Cluster, Count, Supervisor, eventually, id, ready};

const INTERVAL: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
struct Tenant {
    name: String,
    #[serde(skip)]
    size: u16,
}

impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Adds a list with one tenant, and counts the queries and the starts.
fn with_tenant(
    builder: Builder,
    size: watch::Receiver<u16>,
    polls: Count,
    starts: Count,
) -> Builder {
    let load = move || {
        polls.add();
        future::ready(io::Result::Ok(vec![Tenant {
            name: "acme".to_owned(),
            size: *size.borrow(),
        }]))
    };
    builder.tasks_from("tenant", INTERVAL, load, move |_, _: ChildContext| {
        starts.add();
        future::pending::<()>()
    })
}

async fn cost(member: &Supervisor) -> Option<u16> {
    Some(member.lookup(&id("tenant/acme")).await.unwrap()?.cost())
}

#[tokio::test(flavor = "multi_thread")]
async fn cost_follows_large_changes_of_its_row_without_a_restart() {
    let (size, current_size) = watch::channel(100);
    let polls = Count::default();
    let starts = Count::default();
    let builder =
        with_tenant(Cluster::new().member("a"), current_size, polls.clone(), starts.clone());
    let member = ready(builder.max_load(1.1).cost_of("tenant", |row: &Tenant| row.size)).await;
    starts.reaches(1).await;
    assert_eq!(cost(&member).await, Some(100));

    size.send_replace(125);
    polls.reaches(polls.now() + 2).await;
    assert_eq!(cost(&member).await, Some(100));

    size.send_replace(126);
    eventually("the cost changes", || async {
        let cost = cost(&member).await;
        if cost == Some(126) { Ok(()) } else { Err(cost) }
    })
    .await;
    assert_eq!(member.metrics().await.unwrap().local_cost, 127, "the poller costs 1");
    assert_eq!(starts.now(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn function_holds_its_place_until_it_calls_ready() {
    let connections = Arc::new(Semaphore::new(0));
    let available = Arc::clone(&connections);
    let consume = move |_: u8, cx: ChildContext| {
        let available = Arc::clone(&available);
        async move {
            available.acquire().await?.forget();
            cx.ready();
            cx.stopping().await;
            Ok(())
        }
    };
    let builder = Cluster::new().member("a").tasks("feed", 0..5, consume);
    let member = ready(builder.max_starts("feed", 2)).await;

    for waiting in [3, 2, 1, 0] {
        eventually("the next worker has its turn", || async {
            let children = member.which_children(Listing::Global).await.unwrap();
            let metrics = member.metrics().await.unwrap();

            let listed = children.iter().filter(|child| child.awaits_turn()).count() as u64;
            let counts = (listed, metrics.waiting_starts, metrics.runs_started);
            if counts == (waiting, waiting, 5 - waiting) { Ok(()) } else { Err(counts) }
        })
        .await;
        connections.add_permits(1);
    }
}

#[tokio::test]
async fn invalid_settings_are_refused_with_their_cause() {
    let builder = || {
        let (_, size) = watch::channel(1);
        with_tenant(Cluster::new().member("a"), size, Count::default(), Count::default())
    };

    for (builder, cause) in [
        (builder().cost_of("tenant", |_: &String| 1), "load::Tenant`, but the function takes"),
        (builder().cost_of("tenants", |_: &Tenant| 1), "no call of `tasks_from`"),
        (builder().max_starts("tenant", 0), "must not be zero"),
        (builder().max_starts("tenants", 4), "does not register it"),
    ] {
        let error = builder.start().await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}
