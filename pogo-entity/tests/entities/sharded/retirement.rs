//! A retirement strands no message that is on its way to the kind.

use pogo_core::id::ChildId;
use pogo_entity::{Context, Entity, Handlers, Reply};
use pogo_runtime::{Builder, MemoryOnly, RetireError, Supervisor};
use pogo_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use crate::fixture::MINUTE;

#[derive(Default, Serialize, Deserialize)]
struct Cart<const SHARDED: bool>(u32);

impl<const SHARDED: bool> Cart<SHARDED> {
    #[expect(clippy::unused_async, reason = "every handler is async")]
    async fn add(&mut self, (): (), _: &mut Context<Self>) -> Reply<u32> {
        self.0 += 1;
        Ok(self.0)
    }
}

impl<const SHARDED: bool> Entity for Cart<SHARDED> {
    const KIND: &str = "cart";
    const SHARDED: bool = SHARDED;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add)
    }
}

/// An entity that sends to a cart, and has the same home.
#[derive(Default, Serialize, Deserialize)]
struct Shopper<const SHARDED: bool>(u32);

impl<const SHARDED: bool> Shopper<SHARDED> {
    #[expect(clippy::unused_async, reason = "every handler is async")]
    async fn buy(&mut self, (): (), cx: &mut Context<Self>) -> Reply<()> {
        let cart = Cart::<SHARDED>::named(cx.supervisor(), "one").unwrap();
        _ = cx.send(cart.write(Cart::add, ()));
        Ok(())
    }
}

impl<const SHARDED: bool> Entity for Shopper<SHARDED> {
    const KIND: &str = "shopper";
    const SHARDED: bool = SHARDED;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("buy", Self::buy)
    }
}

fn builder<const SHARDED: bool>(name: &str) -> Builder<MemoryOnly> {
    Supervisor::builder("shop").backend(format!("memory://retirement-{SHARDED}")).name(name)
}

/// Runs a member with the kind `cart` while `work` lasts.
async fn with_carts<const SHARDED: bool>(shop: &Supervisor<MemoryOnly>, work: impl Future) {
    let carts = builder::<SHARDED>("carts").kind(Cart::<SHARDED>::kind(())).start().await.unwrap();
    carts.ready().await.unwrap();
    work.await;

    carts.leave().await;
    eventually("the member has left", MINUTE, || async {
        let count = shop.members().await.unwrap().len();
        if count == 1 { Ok(()) } else { Err(count) }
    })
    .await;
}

async fn assert_refused(shop: &Supervisor<MemoryOnly>, sender: &ChildId) {
    let result = shop.retire_kind(&"cart".parse().unwrap(), Some(1), drop).await;
    let Err(RetireError::PendingMessages { senders, .. }) = result else { panic!("{result:?}") };
    assert_eq!(senders, std::slice::from_ref(sender));
}

async fn kind_is_retired_only_after_its_messages_are_delivered<const SHARDED: bool>() {
    let shop = builder::<SHARDED>("shop").kind(Shopper::<SHARDED>::kind(())).start().await.unwrap();
    let cart = Cart::<SHARDED>::named(&shop, "one").unwrap();
    let add = || async { cart.write(Cart::add, ()).within(MINUTE).await.unwrap() };
    with_carts::<SHARDED>(&shop, async { add().await }).await;

    let ada = Shopper::<SHARDED>::named(&shop, "ada").unwrap();
    let id = "shopper/ada".parse().unwrap();
    ada.write(Shopper::buy, ()).within(MINUTE).await.unwrap();
    assert_refused(&shop, &id).await;

    shop.pause_child(&id).await.unwrap();
    assert_refused(&shop, &id).await;

    let delivery = async {
        shop.resume_child(&id).await.unwrap();
        eventually("the outbox is empty", MINUTE, || async {
            let state = shop.child_state(&id).await.unwrap().current.unwrap().state;
            if state.get().contains("outbox") { Err(state) } else { Ok(()) }
        })
        .await;
        assert_eq!(add().await, 3);
    };
    with_carts::<SHARDED>(&shop, delivery).await;
    shop.retire_kind(&"cart".parse().unwrap(), Some(1), drop).await.unwrap();
}

#[tokio::test]
async fn rows_are_retired_only_after_their_messages_are_delivered() {
    kind_is_retired_only_after_its_messages_are_delivered::<true>().await;
}

#[tokio::test]
async fn children_are_retired_only_after_their_messages_are_delivered() {
    kind_is_retired_only_after_its_messages_are_delivered::<false>().await;
}
