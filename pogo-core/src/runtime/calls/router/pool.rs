//! The pool of a member's outbound connections, with at most one to each other member.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{runtime::Handle, time::Instant};

use super::{dial_failures::DialFailures, lock};
use crate::{
    id::MemberName,
    membership::MembershipError,
    runtime::{
        calls::{directory::Directory, outbound::Outbound},
        error::Stopped,
        primitives::fifo_watch,
    },
};

/// Delay before reconnecting to an unreachable member.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// The outbound connections of one member.
#[derive(Debug)]
pub(super) struct Pool {
    connections: Mutex<BTreeMap<MemberName, Arc<Slot>>>,
    pub(super) failures: Arc<DialFailures>,
    /// The runtime that performs connection I/O.
    runtime: Handle,
}

/// The connection pool's entry for one member.
#[derive(Debug, Default)]
pub(super) struct Slot {
    state: Mutex<State>,
    /// True from the time the member is declared failed until its name joins again.
    has_failed: fifo_watch::Sender<bool>,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Closed,
    /// A connection attempt is in progress. All waiting calls share its result.
    Opening(fifo_watch::Receiver<Option<Opened>>),
    Open(Arc<Outbound>),
    /// The last attempt failed at this time. The next one waits for `RECONNECT_DELAY`.
    Failed(Instant, ConnectError),
}

type Opened = Result<Arc<Outbound>, ConnectError>;

/// The reason why a connection could not be opened.
#[derive(Debug, Clone)]
pub(super) enum ConnectError {
    /// No other member has this name now.
    UnknownMember,
    Stopped,
    Error(MembershipError),
}

impl Pool {
    pub(super) fn new(runtime: Handle) -> Self {
        Self { connections: Mutex::default(), failures: Arc::default(), runtime }
    }

    /// Returns the entry for `member`, creating it if necessary.
    pub(super) fn slot(&self, member: &MemberName) -> Arc<Slot> {
        Arc::clone(lock(&self.connections).entry(member.clone()).or_default())
    }

    /// Records that `member` has been declared failed, or that it no longer is.
    pub(super) fn set_failed(&self, member: &MemberName, has_failed: bool) {
        if let Some(slot) = lock(&self.connections).get(member) {
            slot.has_failed
                .send_if_modified(|old| std::mem::replace(old, has_failed) != has_failed);
        }
    }

    /// Returns the connection to `member`, opening one if necessary. It may not be established yet.
    pub(super) async fn connect(
        &self,
        slot: &Arc<Slot>,
        member: &MemberName,
        directory: &dyn Directory,
    ) -> Opened {
        match self.open(slot, member, directory) {
            Ok(opened) => opened,
            Err(mut opening) => match opening.wait_for(Option::is_some).await {
                Ok(()) => opening.borrow().clone().unwrap_or(Err(ConnectError::UnknownMember)),
                Err(_closed) => Err(ConnectError::UnknownMember),
            },
        }
    }

    /// Starts connecting to `member` without a call, unless that is unnecessary or too early.
    pub(super) fn redial(&self, member: &MemberName, directory: &dyn Directory) {
        drop(self.open(&self.slot(member), member, directory));
    }

    /// Returns the result of the last connection attempt, or a receiver for the attempt in
    /// progress.
    ///
    /// A separate task connects, so that the attempt survives a caller that times out or whose
    /// runtime shuts down.
    fn open(
        &self,
        slot: &Arc<Slot>,
        member: &MemberName,
        directory: &dyn Directory,
    ) -> Result<Opened, fifo_watch::Receiver<Option<Opened>>> {
        let mut state = lock(&slot.state);
        match &*state {
            State::Open(connection) if !connection.is_over() => {
                return Ok(Ok(Arc::clone(connection)));
            }
            State::Failed(at, why) if at.elapsed() < RECONNECT_DELAY => {
                return Ok(Err(why.clone()));
            }
            State::Opening(opening) if opening.has_changed().is_ok() => {
                return Err(opening.clone());
            }
            State::Closed | State::Open(_) | State::Failed(..) | State::Opening(_) => {}
        }
        let sender = fifo_watch::Sender::new(None);
        let opening = sender.subscribe();
        *state = State::Opening(opening.clone());
        drop(state);
        // Remove unused entries, such as those of members that have left.
        lock(&self.connections).retain(|_, slot| Arc::strong_count(slot) > 1 || slot.is_open());
        let slot = Arc::clone(slot);
        let runtime = self.runtime.clone();
        let connect = directory.connect(member);
        let member = member.clone();
        let failures = Arc::clone(&self.failures);
        failures.begin(&member);

        self.runtime.spawn(async move {
            let opened = match connect.await {
                Err(Stopped) => Err(ConnectError::Stopped),
                Ok(None) => Err(ConnectError::UnknownMember),
                Ok(Some(connect)) => connect.await.map_err(ConnectError::Error),
            };
            if let Err(ConnectError::Error(error)) = &opened {
                failures.fail(&member, error.to_string());
            } else {
                failures.clear(&member);
            }

            let opened = opened.map(|stream| Arc::new(Outbound::new(stream, &runtime)));
            *lock(&slot.state) = match &opened {
                Ok(connection) => State::Open(Arc::clone(connection)),
                Err(ConnectError::UnknownMember) => State::Closed,
                Err(why) => State::Failed(Instant::now(), why.clone()),
            };
            sender.send(Some(opened));
        });
        Err(opening)
    }
}

impl Slot {
    /// Starts watching for the failure of this slot's member.
    pub(super) fn watch_failure(&self) -> Failure {
        Failure(self.has_failed.subscribe())
    }

    fn is_open(&self) -> bool {
        matches!(&*lock(&self.state), State::Open(connection) if !connection.is_over())
    }
}

/// Detects whether the target member is declared failed at any time during one attempt.
pub(super) struct Failure(fifo_watch::Receiver<bool>);

impl Failure {
    pub(super) fn has_occurred(&self) -> bool {
        let has_failed = self.0.borrow();
        *has_failed || has_failed.has_changed()
    }

    pub(super) async fn wait(&self) {
        if !self.has_occurred() {
            // The attempt holds the sender, so the channel cannot close.
            let _changed = self.0.clone().changed().await;
        }
    }
}
