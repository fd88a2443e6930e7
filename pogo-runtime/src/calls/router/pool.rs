//! The pool of a member's outbound connections, with at most one to each other member.
//!
//! A slot belongs to the process that the view lists under a name. It leaves the pool together with that process, so a
//! successor with the same name inherits neither its connection nor its failed attempts.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use pogo_core::{
    id::{BootId, MemberId, MemberName},
    membership::MembershipError,
};
use tokio::{runtime::Handle, time::Instant};

use super::{dial_failures::DialFailures, lock};
use crate::{
    calls::{directory::Directory, outbound::Outbound},
    error::Stopped,
    primitives::fifo_watch,
};

/// Delay before reconnecting to an unreachable member.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// The outbound connections of one member.
#[derive(Debug)]
pub(super) struct Pool {
    connections: Mutex<BTreeMap<MemberName, Arc<Slot>>>,
    /// The slots of failed processes, for as long as calls wait for their responses.
    failed: Mutex<Vec<(MemberId, Weak<Slot>)>>,
    pub(super) failures: Arc<DialFailures>,
    /// The runtime that performs connection I/O.
    runtime: Handle,
}

/// The connection pool's entry for one process.
#[derive(Debug, Default)]
pub(super) struct Slot {
    state: Mutex<State>,
    fate: fifo_watch::Sender<Fate>,
}

/// What the view has shown about the process of a slot. It only moves forward.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    #[default]
    Listed,
    Left,
    Failed,
    /// The process has failed, and another one has taken its name.
    Replaced,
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
        Self {
            connections: Mutex::default(),
            failed: Mutex::default(),
            failures: Arc::default(),
            runtime,
        }
    }

    /// Returns the entry for `member`, creating it if necessary.
    pub(super) fn slot(&self, member: &MemberName) -> Arc<Slot> {
        Arc::clone(lock(&self.connections).entry(member.clone()).or_default())
    }

    /// Removes the slot of a member that is gone. Its connection closes once no call waits for a response on it.
    pub(super) fn on_member_gone(&self, member: &MemberId, has_failed: bool) {
        let mut connections = lock(&self.connections);
        // The view can briefly list two processes under one name.
        let connected_to = connections.get(&member.name).and_then(|slot| slot.process());
        if connected_to.is_some_and(|process| process != member.boot) {
            return;
        }

        if let Some(slot) = connections.remove(&member.name) {
            slot.advance(if has_failed { Fate::Failed } else { Fate::Left });
            if has_failed {
                let mut failed = lock(&self.failed);
                failed.retain(|(_, slot)| slot.strong_count() > 0);
                failed.push((member.clone(), Arc::downgrade(&slot)));
            }
        }
        self.failures.clear(&member.name);
    }

    /// Marks the failed processes whose name `member` has taken.
    pub(super) fn on_member_listed(&self, member: &MemberId) {
        for (former, slot) in lock(&self.failed).iter() {
            let is_replaced = former.name == member.name && former.boot != member.boot;
            if is_replaced && let Some(slot) = slot.upgrade() {
                slot.advance(Fate::Replaced);
            }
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
        if slot.fate() != Fate::Listed {
            return Ok(Err(ConnectError::UnknownMember));
        }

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
        self.failures.begin(member);
        drop(state);

        // Remove unused entries.
        lock(&self.connections).retain(|_, slot| Arc::strong_count(slot) > 1 || slot.is_open());
        let slot = Arc::clone(slot);
        let runtime = self.runtime.clone();
        let connect = directory.connect(member);
        let member = member.clone();
        let failures = Arc::clone(&self.failures);

        self.runtime.spawn(async move {
            let opened = match connect.await {
                Err(Stopped) => Err(ConnectError::Stopped),
                Ok(None) => Err(ConnectError::UnknownMember),
                Ok(Some(connect)) => connect.await.map_err(ConnectError::Error),
            };
            let opened = opened.map(|stream| Arc::new(Outbound::new(stream, &runtime)));

            let mut state = lock(&slot.state);
            match &opened {
                // The failures under this name are now those of a successor.
                _ if slot.fate() != Fate::Listed => {}
                Err(ConnectError::Error(error)) => failures.fail(&member, error.to_string()),
                _ => failures.clear(&member),
            }
            *state = match &opened {
                Ok(connection) => State::Open(Arc::clone(connection)),
                Err(ConnectError::UnknownMember) => State::Closed,
                Err(why) => State::Failed(Instant::now(), why.clone()),
            };
            drop(state);
            sender.send(Some(opened));
        });
        Err(opening)
    }
}

impl Slot {
    pub(super) fn fate(&self) -> Fate {
        *self.fate.borrow()
    }

    /// Waits until the process has reached `fate` or a later one.
    pub(super) async fn reaches(&self, fate: Fate) {
        // This slot holds the sender, so the channel cannot close.
        let _reached = self.fate.subscribe().wait_for(|current| *current >= fate).await;
    }

    fn advance(&self, fate: Fate) {
        // The lock orders this change with the start and the result of an attempt to connect.
        let _state = lock(&self.state);
        self.fate.send(fate);
    }

    /// Returns the process at the other end of the connection, if it has named itself.
    fn process(&self) -> Option<BootId> {
        let State::Open(connection) = &*lock(&self.state) else { return None };
        connection.process().filter(|_| !connection.is_over())
    }

    fn is_open(&self) -> bool {
        matches!(&*lock(&self.state), State::Open(connection) if !connection.is_over())
    }
}
