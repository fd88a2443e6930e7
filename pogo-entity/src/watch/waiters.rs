//! The entity's side of a watch: requests that wait until the stored state changes.

use std::time::Duration;

use pogo_runtime::{ReplyTo, internal};
use serde::{Deserialize, Serialize};

use crate::{Response, protocol::channel::UniqueId};

/// A member replaces its waiting request this often. That shows the entity that it is still watched.
pub(crate) const RENEWAL: Duration = Duration::from_secs(10);

/// Identifies a stored state. It is never used again, even if the same state returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    run: UniqueId,
    changes: u64,
}

/// Asks for the entity's version as soon as that differs from `seen`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Wait {
    pub(crate) seen: Option<Version>,
}

/// The waiting requests of one run.
pub(crate) struct Waiters {
    version: Version,
    waiting: Vec<ReplyTo<Response>>,
}

impl Waiters {
    pub(crate) const fn new(run: UniqueId) -> Self {
        Self { version: Version { run, changes: 0 }, waiting: Vec::new() }
    }

    pub(crate) fn add(&mut self, wait: Wait, to: ReplyTo<Response>) {
        if wait.seen != Some(self.version) {
            return to.send(Response::Version(Box::new(self.version)));
        }

        // A watch must not delay a move or a drain (R40).
        internal::allow_stop(&to);
        self.waiting.retain(ReplyTo::is_wanted);
        self.waiting.push(to);
    }

    /// Answers all waiting requests with a new version.
    pub(crate) fn wake(&mut self) {
        self.version.changes += 1;
        for to in self.waiting.drain(..) {
            to.send(Response::Version(Box::new(self.version)));
        }
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.waiting.iter().any(ReplyTo::is_wanted)
    }
}
