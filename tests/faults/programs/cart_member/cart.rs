//! A shopping cart. It sets no exclusivity or consistency, so the backend URL decides its guarantees.

use std::{
    error::Error,
    fs::File,
    io::{self, Write},
    time::Duration,
};

use pogo::{
    Builder, Supervisor,
    entity::{Context, EffectId, Entity, EntityError, Handlers, Reply},
};
use serde::{Deserialize, Serialize};

use crate::{
    requests::{Action, CAPACITY, EFFECT_LOG, Item, Outcome, Request},
    serve::serve,
};

type Items = Reply<Vec<Item>, Vec<Item>>;

/// Long enough for most moves to meet an effect in progress.
const EFFECT_TIME: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Options {
    /// Whether each added item starts an effect.
    pub(crate) has_effects: bool,
}

/// If `IDLES` is true, the cart often becomes idle between two requests.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cart<const IDLES: bool, const SHARDED: bool> {
    items: Vec<Item>,
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl<const IDLES: bool, const SHARDED: bool> Cart<IDLES, SHARDED> {
    async fn read(&self, (): (), _: &Context<Self>) -> Items {
        Ok(self.items.clone())
    }

    async fn add(&mut self, item: Item, cx: &mut Context<Self>) -> Items {
        if self.items.len() == CAPACITY {
            return Err(self.items.clone());
        }
        self.items.push(item);
        if cx.shared().has_effects {
            cx.effect(Self::reserve, item);
        }
        Ok(self.items.clone())
    }

    async fn reserve(_: &Options, item: Item, _: EffectId) -> io::Result<()> {
        let mut log = File::options().create(true).append(true).open(EFFECT_LOG)?;
        log.write_all(format!("{item}\n").as_bytes())?;
        tokio::time::sleep(EFFECT_TIME).await;
        Ok(())
    }

    async fn delete(&mut self, last: Item, cx: &mut Context<Self>) -> Items {
        if self.items.last() != Some(&last) {
            return Err(self.items.clone());
        }
        cx.delete();
        Ok(self.items.clone())
    }

    async fn call(member: &Supervisor, request: Request) -> Outcome {
        let cart = match Self::named(member, request.cart) {
            Ok(cart) => cart,
            Err(error) => return Outcome::NotApplied(error.to_string()),
        };
        let mut call = match request.action {
            Action::Read => cart.read(Self::read, ()),
            Action::StaleRead => cart.read(Self::read, ()).stale(),
            Action::Add(item) => cart.write(Self::add, item),
            Action::Delete(last) => cart.write(Self::delete, last),
        };
        if let Some(key) = request.key {
            call = call.key(key);
        }
        match call.within(request.timeout).await {
            Ok(items) => Outcome::Ok(items),
            Err(EntityError::Rejected(items)) => Outcome::Rejected(items),
            Err(EntityError::Missing) => Outcome::Missing,
            Err(error) if error.may_have_applied() => Outcome::Unknown(error.to_string()),
            Err(error) => Outcome::NotApplied(error.to_string()),
        }
    }
}

impl<const IDLES: bool, const SHARDED: bool> Entity for Cart<IDLES, SHARDED> {
    const KIND: &'static str = if IDLES { "idle-cart" } else { "cart" };
    // Some tests begin without a quorum.
    const CONSISTENCY: pogo::entity::Consistency = pogo::entity::Consistency::Deployment;
    const IDLE_TIMEOUT: Duration = Duration::from_secs(if IDLES { 1 } else { 60 });
    const SHARDED: bool = SHARDED;
    type Shared = Options;

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.read("read", Self::read)
            .write("add", Self::add)
            .write("delete", Self::delete)
            .effect("reserve", Self::reserve)
    }
}

/// Starts a member with both kinds of carts, and serves the test's requests.
pub(crate) async fn host<const SHARDED: bool>(
    builder: Builder,
    options: Options,
) -> Result<(), Box<dyn Error>> {
    let builder = builder
        .kind(Cart::<false, SHARDED>::kind(options))
        .kind(Cart::<true, SHARDED>::kind(options));
    serve(builder.start().await?, execute::<SHARDED>).await
}

async fn execute<const SHARDED: bool>(member: Supervisor, request: Request) -> Outcome {
    if request.idles {
        Cart::<true, SHARDED>::call(&member, request).await
    } else {
        Cart::<false, SHARDED>::call(&member, request).await
    }
}
