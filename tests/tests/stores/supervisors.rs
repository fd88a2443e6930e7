//! In-process supervisors on a store, with a record of their children's runs.

use std::fmt::Debug;

use pogo::{
    Args, Builder, ChildContext, ChildId, ChildInfo, ChildSpec, Supervisor,
    backend::placement::{Candidate, ChildKey, owner},
    child::Kind,
    cluster::MemberName,
    monitor::{Event, EventItem, Events, Health, Snapshot},
};
use pogo_runtime::internal;
pub(crate) use pogo_test_support::ledger::Ledger;
use tokio::time::timeout;

use crate::{
    members::{WITHIN, process},
    wait::eventually,
};

/// The scope of all test supervisors.
pub(crate) const SCOPE: &str = "test";
/// The kind of all test children.
pub(crate) const KIND: &str = "blocker";

/// Returns a supervisor builder whose children run until they are asked to stop.
pub(crate) fn member(endpoints: &[String], cluster: &str, name: &str, ledger: &Ledger) -> Builder {
    with_kind(bare(endpoints, cluster, name), ledger)
}

/// Like [`member`], for the store at `url`.
pub(crate) fn member_at(url: &str, name: &str, ledger: &Ledger) -> Builder {
    with_kind(Supervisor::builder(SCOPE).backend(url).name(name), ledger)
}

/// Registers a kind whose children run until they are asked to stop.
pub(crate) fn with_kind(builder: Builder, ledger: &Ledger) -> Builder {
    let ledger = ledger.clone();
    builder.kind_fn(KIND, move |(): (), cx: ChildContext| {
        let ledger = ledger.clone();
        async move {
            let span = ledger.open(&cx, 0);
            span.record_stop(cx.stopping().await);
            Ok(())
        }
    })
}

/// Returns a supervisor builder with no child kinds registered.
pub(crate) fn bare(endpoints: &[String], cluster: &str, name: &str) -> Builder {
    Supervisor::builder(SCOPE).cluster(cluster).name(name).membership(process(endpoints))
}

/// Starts a member and waits until it is ready.
pub(crate) async fn started(builder: Builder) -> Supervisor {
    let member = builder.start().await.expect("start failed");
    timeout(WITHIN, member.ready()).await.expect("ready timed out").expect("ready failed");
    member
}

/// Starts children through the member `by` and asserts that each is accepted.
pub(crate) async fn accepted(by: &Supervisor, ids: &[ChildId]) {
    for id in ids {
        by.start_child(spec(id)).await.expect("start_child failed");
    }
}

/// Waits until all `members` see each other.
pub(crate) async fn wait_for_members(members: &[&Supervisor]) {
    for member in members {
        eventually("the members see each other", WITHIN, || async {
            let seen = member.members().await.expect("members failed");
            if seen.len() == members.len() { Ok(()) } else { Err(seen) }
        })
        .await;
    }
}

pub(crate) fn spec(id: &ChildId) -> ChildSpec {
    let kind = Kind::new(KIND).expect("valid kind");
    ChildSpec::of_kind(id.clone(), kind, Args::new(&()).expect("JSON"))
}

/// Returns the first `N` child IDs that placement assigns to `member`.
pub(crate) fn owned_by<const N: usize>(member: &str, members: &[&str]) -> [ChildId; N] {
    let names: Vec<_> =
        members.iter().map(|name| MemberName::new(*name).expect("valid name")).collect();
    let candidates: Vec<_> = names.iter().map(|name| Candidate::new(name, 1)).collect();
    let owns = |id: &String| {
        owner(ChildKey::new(id), &candidates).is_some_and(|it| it.name().as_str() == member)
    };
    let mut ids = (0..).map(|n| format!("child-{n}")).filter(owns);
    [(); N].map(|()| ChildId::new(ids.next().expect("the iterator is infinite")).expect("valid id"))
}

/// Waits until `member`'s view of the child satisfies the predicate.
pub(crate) async fn shows(
    member: &Supervisor,
    id: &ChildId,
    what: &str,
    matches: impl Fn(&ChildInfo) -> bool,
) -> ChildInfo {
    eventually(what, WITHIN, || async {
        let shown = internal::lookup_child(member, id).await.expect("lookup failed");
        shown.clone().filter(|child| matches(child)).ok_or(shown)
    })
    .await
}

/// Subscribes to a member's events and skips the initial snapshot.
pub(crate) async fn listen(member: &Supervisor) -> Events {
    snapshot(member).await.1
}

/// Returns the backend health that `member` reports.
pub(crate) async fn health(member: &Supervisor) -> Health {
    snapshot(member).await.0.health
}

async fn snapshot(member: &Supervisor) -> (Snapshot, Events) {
    let mut events = member.events();
    let first = timeout(WITHIN, events.next()).await.expect("timed out waiting for the snapshot");
    let Some(EventItem::Snapshot(snapshot)) = first else { panic!("no snapshot: {first:?}") };
    (snapshot, events)
}

/// Waits for the first event for which the closure returns `Some`. Panics on timeout.
pub(crate) async fn next<T: Debug>(
    events: &mut Events,
    what: &str,
    poll: impl Fn(&Event) -> Option<T>,
) -> T {
    let found = timeout(WITHIN, async {
        loop {
            let item = events.next().await.expect("the supervisor runs");
            if let EventItem::Event(event) = item
                && let Some(found) = poll(&event)
            {
                return found;
            }
        }
    });
    found.await.unwrap_or_else(|_late| panic!("no event within {WITHIN:?}: {what}"))
}
