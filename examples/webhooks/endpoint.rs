//! A customer's endpoint, which gets its events in order. An event that cannot be delivered within a day is given up.

use std::{io, time::Duration};

use pogo::entity::{Context, EffectContext, EffectId};
use serde::{Deserialize, Serialize};

const DAY: Duration = Duration::from_hours(24);

/// Posts a body to a URL, with an idempotency key. A real service would share an HTTP client instead.
pub(crate) type Post = fn(url: &str, key: EffectId, body: &str) -> io::Result<()>;

/// The entity's name is the URL.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Endpoint {
    last: Option<(String, Outcome)>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Delivered,
    GivenUp(String),
}

#[pogo::entity(kind = "endpoint", shared = Post)]
impl Endpoint {
    /// Each event waits for the previous one.
    const EFFECT_CONCURRENCY: usize = 1;

    pub(crate) fn publish(&mut self, event: String, cx: &mut Context<Self>) {
        cx.effect(Self::deliver, event.clone()).then(Self::record, event);
    }

    /// Returns the latest event that has an outcome.
    pub(crate) fn last(&self) -> Option<(String, Outcome)> {
        self.last.clone()
    }

    #[expect(clippy::unused_async, reason = "a real client is async")]
    async fn deliver(post: &Post, event: String, cx: EffectContext) -> io::Result<Outcome> {
        match post(cx.entity_name(), cx.id(), &event) {
            Ok(()) => Ok(Outcome::Delivered),
            Err(error) if cx.age() >= DAY => Ok(Outcome::GivenUp(error.to_string())),
            // Pogo retries an error with backoff.
            Err(error) => Err(error),
        }
    }

    fn record(&mut self, event: String, outcome: Outcome) {
        self.last = Some((event, outcome));
    }
}

#[cfg(test)]
mod tests {
    use pogo::entity::testing::TestContext;

    use super::*;

    #[tokio::test]
    async fn event_is_retried_for_a_day_and_then_given_up() {
        let post: Post = |url, _, _| Err(io::Error::other(format!("{url} is down")));
        let mut cx = TestContext::new("example.com/hook", post).unwrap();
        let mut endpoint = Endpoint::default();
        endpoint.publish("paid".to_owned(), &mut cx);
        let [effect] = &cx.take_outbox().unwrap()[..] else { panic!("expected one item") };

        cx.advance(DAY / 2);
        assert!(cx.run_effect::<Outcome>(effect).await.is_err());
        cx.advance(DAY / 2);
        let outcome: Outcome = cx.run_effect(effect).await.unwrap();

        cx.handle_result(&mut endpoint, effect, outcome).await.unwrap();
        let expected = Outcome::GivenUp("example.com/hook is down".to_owned());
        assert_eq!(endpoint.last(), Some(("paid".to_owned(), expected)));
    }
}
