//! Limits warnings about refused peers, which reconnect continuously.

use std::{
    sync::Mutex,
    time::{Duration, Instant},
};

use pogo_backend::store::lock;

/// The shortest time between two warnings of one kind.
const INTERVAL: Duration = Duration::from_secs(60);

/// The time at which one kind of warning was last logged.
#[derive(Debug)]
pub(crate) struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns whether to log the warning now.
    pub(crate) fn allows(&self) -> bool {
        let mut last = lock(&self.0);
        last.take_if(|at| at.elapsed() >= INTERVAL);

        let is_due = last.is_none();
        last.get_or_insert_with(Instant::now);
        is_due
    }
}
