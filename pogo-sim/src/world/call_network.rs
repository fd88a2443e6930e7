//! A simulated transport for calls to children on other members.
//!
//! Calls have the same delay as other messages, and connections break during a partition. A paused process
//! neither sends nor receives.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use pogo_core::{
    id::MemberName,
    membership::{Incoming, MembershipError, Stream},
};
use pogo_runtime::{Asker, ChildRunner, ManualDriver, PendingStream, Supervisor};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split},
    runtime::Handle,
    sync::{Notify, mpsc},
    time::sleep,
};

use crate::trace_event::Fact;

/// The maximum number of connections waiting to be accepted.
const ACCEPT_BACKLOG: usize = 64;
/// The buffer size in each direction, in bytes.
const BUFFER_BYTES: usize = 64 * 1024;

/// A cheaply cloned handle to the simulated network.
#[derive(Debug, Clone)]
pub(crate) struct Net(Arc<Mutex<Shared>>, Handle, Duration);

#[derive(Debug, Default)]
struct Shared {
    members: BTreeMap<MemberName, ProcessState>,
    /// The sides of the current partition. Unlisted members form one more side.
    groups: Vec<BTreeSet<MemberName>>,
    /// The directed links that are cut.
    cut: BTreeSet<(MemberName, MemberName)>,
    paused: BTreeSet<MemberName>,
    resumed: Arc<Notify>,
    /// The members that have joined and are not leaving.
    serving: BTreeSet<MemberName>,
    processes: u64,
    /// The processes that have left gracefully. Data on their connections still arrives.
    left: BTreeSet<u64>,
}

/// A member name and the sequence number of its process.
type Process = (MemberName, u64);

/// The network state of one member's process.
#[derive(Debug)]
struct ProcessState {
    handles: (Asker, Supervisor<()>),
    streams: mpsc::Sender<Incoming>,
    /// The process's sequence number, unique across all members.
    number: u64,
}

impl Net {
    /// Creates a network that delays each message by `delay`.
    pub(crate) fn new(runtime: Handle, delay: Duration) -> Self {
        Self(Arc::default(), runtime, delay)
    }

    /// Attaches a new process to the network, and gives its children a supervisor.
    pub(super) fn join(
        &self,
        member: &MemberName,
        mut runner: ChildRunner,
    ) -> (ChildRunner, ManualDriver) {
        let (streams, incoming) = mpsc::channel(ACCEPT_BACKLOG);
        runner.listen(incoming);
        let mut shared = self.lock();
        shared.processes += 1;
        let number = shared.processes;
        let dialer = Dialer { net: self.clone(), process: (member.clone(), number) };
        let (runner, driver) = runner.with_supervisor(move |to| dialer.open(to));
        let state =
            ProcessState { handles: (driver.asker(), driver.supervisor()), streams, number };
        shared.members.insert(member.clone(), state);
        (runner, driver)
    }

    /// Returns the member's call client and supervisor, or `None` if the member is down.
    pub(crate) fn handles(&self, member: &MemberName) -> Option<(Asker, Supervisor<()>)> {
        let shared = self.lock();
        let state = shared.members.get(member).filter(|state| !state.streams.is_closed());
        state.map(|state| state.handles.clone())
    }

    /// Drops the handles of all processes, which must not outlive their runtime.
    pub(crate) fn end(&self) {
        let members = std::mem::take(&mut self.lock().members);
        drop(members);
    }

    /// Picks a member that a load balancer would send requests to.
    pub(crate) fn any_member(&self, random: u64) -> Option<(MemberName, Supervisor<()>)> {
        let serving: Vec<_> = {
            let shared = self.lock();
            shared.serving.difference(&shared.paused).cloned().collect()
        };
        let member =
            serving.get(usize::try_from(random.checked_rem(serving.len() as u64)?).ok()?)?;
        Some((member.clone(), self.handles(member)?.1))
    }

    /// Returns the supervisor of a member that has joined and is not leaving.
    pub(crate) fn serving(&self, member: &MemberName) -> Option<Supervisor<()>> {
        let (_, supervisor) = self.handles(member)?;
        self.lock().serving.contains(member).then_some(supervisor)
    }

    pub(super) fn set_paused(&self, member: &MemberName, is_paused: bool) {
        let mut shared = self.lock();
        if is_paused {
            shared.paused.insert(member.clone());
        } else if shared.paused.remove(member) {
            shared.resumed.notify_waiters();
        }
    }

    /// Waits until none of these members is paused.
    pub(crate) async fn resumed(&self, members: &[&MemberName]) {
        while members.iter().any(|name| self.lock().paused.contains(*name)) {
            let resumed = Arc::clone(&self.lock().resumed);
            resumed.notified().await;
        }
    }

    /// Keeps the connections of a member that has left open until its listener has shut down gracefully.
    pub(super) fn close_after(
        &self,
        member: &MemberName,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) {
        let shared = &mut *self.lock();
        shared.left.extend(shared.members.get(member).map(|it| it.number));
        self.1.spawn(shutdown);
    }

    /// Applies the faults of the simulation to calls.
    pub(super) fn observe(&self, fact: &Fact) {
        let shared = &mut *self.lock();
        match fact {
            Fact::Cut(groups) => shared.groups.clone_from(groups),
            Fact::Healed => (shared.groups, shared.cut) = Default::default(),
            Fact::Unlinked { from, to, .. } => {
                shared.cut.extend(
                    from.iter().flat_map(|one| to.iter().map(|other| (one.clone(), other.clone()))),
                );
            }
            Fact::Linked { from, to } => {
                shared.cut.retain(|(one, other)| !(from.contains(one) && to.contains(other)));
            }
            Fact::Joined { host } => shared.serving.extend([host.clone()]),
            _ => {}
        }
        if let Fact::Leaving { host, .. } | Fact::Crashed { host, .. } | Fact::Stopped { host } =
            fact
        {
            shared.serving.remove(host);
        }
        if let Fact::Crashed { host, .. } = fact {
            shared.paused.remove(host);
            shared.resumed.notify_waiters();
        }
    }

    /// Returns whether both processes are running and can reach each other.
    fn connects(&self, pair: &[Process; 2]) -> bool {
        let shared = self.lock();
        let lives = |(name, number): &Process| {
            let state = shared.members.get(name).filter(|state| state.number == *number);
            state.is_some_and(|state| !state.streams.is_closed()) || shared.left.contains(number)
        };
        let group = |name| shared.groups.iter().position(|group| group.contains(name));
        let [one, other] = pair;
        let is_cut =
            |from: &Process, to: &Process| shared.cut.contains(&(from.0.clone(), to.0.clone()));
        pair.iter().all(lives)
            && !is_cut(one, other)
            && !is_cut(other, one)
            && group(&one.0) == group(&other.0)
    }

    /// Forwards bytes in one direction until the stream closes or connectivity is lost.
    async fn forward(
        self,
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
        pair: [Process; 2],
    ) {
        let mut bytes = vec![0; BUFFER_BYTES];
        while let Ok(length) = from.read(&mut bytes).await
            && length > 0
        {
            sleep(self.2).await;
            self.resumed(&[&pair[0].0, &pair[1].0]).await;
            let data = bytes.get(..length).unwrap_or_default();
            if !self.connects(&pair) || to.write_all(data).await.is_err() {
                return;
            }
        }
    }

    /// Locks the state. Poisoning is ignored because no update can be left half done.
    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Connects one process to other members.
struct Dialer {
    net: Net,
    process: Process,
}

impl Dialer {
    fn open(&self, to: &MemberName) -> PendingStream {
        let net = self.net.clone();
        let from = self.process.clone();
        let to = to.clone();
        Box::pin(async move {
            let unavailable = || MembershipError::Unavailable {
                backend: "the simulated cluster",
                reason: "the member is down or unreachable".to_owned(),
            };
            sleep(net.2).await;
            let there =
                net.lock().members.get(&to).map(|state| (state.streams.clone(), state.number));
            let (there, number) = there.ok_or_else(unavailable)?;
            let pair = [from, (to, number)];
            if !net.connects(&pair) {
                return Err(unavailable());
            }
            let (ours, near) = duplex(BUFFER_BYTES);
            let (far, theirs) = duplex(BUFFER_BYTES);
            let take_up = Box::new(move || Ok(Box::new(theirs) as Stream));
            there.try_send(take_up).map_err(|_gone| unavailable())?;
            let (near_in, near_out) = split(near);
            let (far_in, far_out) = split(far);
            // A failure in either direction closes the whole connection.
            let forth = net.clone().forward(near_in, far_out, pair.clone());
            let back = net.clone().forward(far_in, near_out, pair.clone());
            net.1.spawn(async move {
                tokio::select! {
                    biased;
                    () = forth => {}
                    () = back => {}
                }
            });
            Ok(Box::new(ours) as Stream)
        })
    }
}
