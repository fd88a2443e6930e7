//! A strict child that forgets to give its token to what it writes to, the test that finds that, and the child that
//! does it right.
//!
//! The child is the only one that writes to a shelf, which stands for a database. What it has sent may be under way for
//! long while its member stands still and another one has taken its place.

#![expect(clippy::expect_used, reason = "a test fails by panicking")]

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo::{Child, ChildContext, ChildKinds, ChildSpec, Exclusivity, Exit, FencingToken};
use pogo_sim::kit::{KitError, SimCluster};
use tokio::time::sleep;

/// A number, and the highest token that anybody has written it with.
#[derive(Debug, Default)]
struct Shelf {
    number: u64,
    token: Option<FencingToken>,
    /// How often the number went back: what was written since was lost.
    losses: u64,
    writes: u64,
}

type Shared = Arc<Mutex<Shelf>>;

/// Puts a number there, some time from now. Whoever gives no token is not checked.
fn put(shelf: &Shared, number: u64, token: Option<FencingToken>) {
    let shelf = Arc::clone(shelf);
    let writes = {
        let mut shelf = shelf.lock().expect("no panic under this lock");
        shelf.writes += 1;
        shelf.writes
    };
    // Now and then the way there is slow.
    let under_way = if writes.is_multiple_of(7) { 20_000 } else { 5 };
    tokio::spawn(async move {
        sleep(Duration::from_millis(under_way)).await;
        let mut shelf = shelf.lock().expect("no panic under this lock");
        if token.is_some() && token < shelf.token {
            return;
        }
        shelf.token = shelf.token.max(token);
        shelf.losses += u64::from(number < shelf.number);
        shelf.number = number;
    });
}

/// Counts on the shelf.
struct Clerk {
    shelf: Shared,
    gives_token: bool,
}

impl Child for Clerk {
    const KIND: &'static str = "clerk";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext) -> Exit {
        cx.ready();
        let token = cx.token().filter(|_| self.gives_token);
        let mut seen = self.shelf.lock().expect("no panic under this lock").number;
        loop {
            put(&self.shelf, seen + 1, token);
            // It goes on once that is there: only one write is under way, or so it seems.
            while self.shelf.lock().expect("no panic under this lock").number <= seen {
                tokio::select! {
                    biased;
                    _ = cx.stopping() => return Ok(()),
                    () = sleep(Duration::from_millis(50)) => {}
                }
            }
            seen += 1;
        }
    }
}

/// How often a number was lost while members stood still, one after the other.
fn losses(seed: u64, gives_token: bool) -> Result<u64, KitError> {
    let shelf = Shared::default();
    let given = Arc::clone(&shelf);
    let kinds =
        move || ChildKinds::default().kind(Clerk { shelf: Arc::clone(&given), gives_token });
    let mut cluster = SimCluster::new(3, seed, kinds)?;
    let clerk = ChildSpec::new::<Clerk>(1, &())?.exclusivity(Exclusivity::Strict);
    cluster.start_child(clerk)?;
    cluster.settle()?;
    for _ in 0..3 {
        cluster.run_for(Duration::from_millis(1_500 + seed % 7 * 100))?;
        let holder = cluster.holders("clerk/1")?.pop().expect("it has settled");
        cluster.pause(holder.as_str(), Duration::from_secs(25))?;
        cluster.run_for(Duration::from_secs(30))?;
        cluster.settle()?;
    }
    let losses = shelf.lock().expect("no panic under this lock").losses;
    Ok(losses)
}

#[test]
fn child_that_writes_without_its_token_is_found_within_ten_seeds() {
    let found = (0..10).find(|seed| losses(*seed, false).expect("no law is broken") > 0);
    assert!(found.is_some(), "nobody has lost a number");
}

#[test]
fn child_that_gives_its_token_loses_nothing_under_a_thousand_seeds() {
    for seed in 0..1000 {
        assert_eq!(losses(seed, true).expect("no law is broken"), 0, "seed {seed}");
    }
}
