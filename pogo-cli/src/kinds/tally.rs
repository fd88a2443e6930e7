//! The `tally` kind, which the `sharded` benchmark runs in both homes.

use std::{future::ready, time::Duration};

use clap::ValueEnum;
use pogo::{
    Builder, Child, ChildContext, Exit,
    entity::{Context, Entity, Handlers, Reply},
};
use pogo_runtime::internal::EntitySettings;
use serde::{Deserialize, Serialize};

use super::payer::Payer;

/// The kinds that an agent of the benchmark offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Tallies {
    Children,
    Rows,
    /// Twenty sharded kinds without entities.
    Unused,
    Payers,
}

impl Tallies {
    pub(crate) fn offer(self, builder: Builder) -> Builder {
        macro_rules! unused {
            ($($letter:literal)*) => { builder$(.kind(Unused::<$letter>))* };
        }

        match self {
            Self::Children => builder.kind(Tally::<false>::kind(())),
            Self::Rows => builder.kind(Tally::<true>::kind(())),
            Self::Unused => unused!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19),
            Self::Payers => builder.kind(Payer::kind(())),
        }
    }
}

/// A counter whose state has about 100 bytes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Tally<const SHARDED: bool> {
    count: u64,
    padding: String,
}

impl<const SHARDED: bool> Tally<SHARDED> {
    pub(crate) fn at(count: u64) -> Self {
        Self { count, padding: "x".repeat(80) }
    }

    #[expect(clippy::unused_async, reason = "every handler is async")]
    pub(crate) async fn add(&mut self, (): (), _: &mut Context<Self>) -> Reply<u64> {
        self.count += 1;
        Ok(self.count)
    }
}

impl<const SHARDED: bool> Default for Tally<SHARDED> {
    fn default() -> Self {
        Self::at(0)
    }
}

impl<const SHARDED: bool> Entity for Tally<SHARDED> {
    const KIND: &'static str = "tally";
    const IDLE_TIMEOUT: Duration = Duration::from_millis(500);
    const SHARDED: bool = SHARDED;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add)
    }
}

/// A sharded kind whose name is one letter. It has only the settings of an entity, which keeps the program small.
struct Unused<const LETTER: usize>;

impl<const LETTER: usize> Child for Unused<LETTER> {
    const KIND: &'static str = "abcdefghijklmnopqrst".split_at(LETTER).1.split_at(1).0;
    type Args = ();
    type State = ();

    fn entity_settings(&self) -> Option<EntitySettings> {
        Tally::<true>::kind(()).entity_settings()
    }

    fn run(&self, (): (), _: ChildContext) -> impl Future<Output = Exit> + Send {
        ready(Err("this kind has no entities".into()))
    }
}
