//! Shows when the check of linearizability applies, and that it finds a stale read.

use pogo::{
    ChildKinds,
    entity::{Consistency, Context, Entity, Handlers, Reply},
};
use pogo_sim::kit::{Entities, FaultTest};
use serde::{Deserialize, Serialize};

use crate::first_failure;

#[derive(Default, Serialize, Deserialize)]
struct List<const IS_LINEARIZABLE: bool>(Vec<u32>);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl<const IS_LINEARIZABLE: bool> List<IS_LINEARIZABLE> {
    async fn add(&mut self, item: u32, _: &mut Context<Self>) -> Reply<()> {
        self.0.push(item);
        Ok(())
    }

    async fn items(&self, (): (), _: &Context<Self>) -> Reply<Vec<u32>> {
        Ok(self.0.clone())
    }

    fn test(seed: u64, is_stale: bool) -> FaultTest {
        let lists = Entities::new(|it, n| it.write(Self::add, n), |it: Self| it.0);
        let lists = if is_stale {
            lists.reading(|it| it.read(Self::items, ()).stale(), |items| items)
        } else {
            lists.reading(|it| it.read(Self::items, ()), |items| items)
        };
        FaultTest::new(seed, || ChildKinds::default().kind(Self::kind(()))).clients(lists)
    }
}

impl<const IS_LINEARIZABLE: bool> Entity for List<IS_LINEARIZABLE> {
    const KIND: &str = "list";
    const CONSISTENCY: Consistency =
        if IS_LINEARIZABLE { Consistency::Linearizable } else { Consistency::Available };
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add).read("items", Self::items)
    }
}

#[test]
fn read_that_bypasses_the_gate_is_found() {
    let error = first_failure(|seed| List::<true>::test(seed, true));
    assert!(error.contains("C3 linearizable"), "{error}");
}

#[test]
fn requirement_of_a_kind_decides_whether_it_is_checked() {
    // Seed 18 would otherwise use gossip without a quorum.
    for seed in 16..24 {
        assert_eq!(List::<true>::test(seed, false).run().unwrap().linearizable, 2, "seed {seed}");
        assert_eq!(List::<false>::test(seed, false).run().unwrap().linearizable, 0, "seed {seed}");
    }
}
