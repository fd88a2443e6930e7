//! A shopping cart. It sets no exclusivity or consistency, so the backend URL decides its guarantees.

use std::time::Duration;

use pogo::{
    Supervisor,
    entity::{Context, Entity, EntityError, Handlers, Reply},
};
use serde::{Deserialize, Serialize};

use crate::requests::{Action, CAPACITY, Item, Outcome, Request};

type Items = Reply<Vec<Item>, Vec<Item>>;

/// If `IDLES` is true, the cart often becomes idle between two requests.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cart<const IDLES: bool> {
    items: Vec<Item>,
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl<const IDLES: bool> Cart<IDLES> {
    async fn read(&self, (): (), _: &Context<Self>) -> Items {
        Ok(self.items.clone())
    }

    async fn add(&mut self, item: Item, _: &mut Context<Self>) -> Items {
        if self.items.len() == CAPACITY {
            return Err(self.items.clone());
        }
        self.items.push(item);
        Ok(self.items.clone())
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

impl<const IDLES: bool> Entity for Cart<IDLES> {
    const KIND: &'static str = if IDLES { "idle-cart" } else { "cart" };
    const IDLE_TIMEOUT: Duration = Duration::from_secs(if IDLES { 1 } else { 60 });
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.read("read", Self::read).write("add", Self::add).write("delete", Self::delete)
    }
}

pub(crate) async fn execute(member: Supervisor, request: Request) -> Outcome {
    if request.idles {
        Cart::<true>::call(&member, request).await
    } else {
        Cart::<false>::call(&member, request).await
    }
}
