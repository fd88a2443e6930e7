//! Captures the log of one test while others run.

use std::sync::LazyLock;

use tracing::{
    Dispatch, Subscriber,
    subscriber::{DefaultGuard, NoSubscriber, set_default},
};

/// While only one subscriber exists, `tracing` asks the thread that first reaches a log statement whether to enable it for
/// all threads. Another test could thus disable it. With a second subscriber, `tracing` asks them all.
static SECOND_SUBSCRIBER: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::new()));

/// Sends this thread's log to `subscriber`, until the result is dropped.
pub(crate) fn capture(subscriber: impl Subscriber + Send + Sync + 'static) -> DefaultGuard {
    LazyLock::force(&SECOND_SUBSCRIBER);
    set_default(subscriber)
}
