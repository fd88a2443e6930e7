//! A simulated transport for calls to children on other members.
//!
//! Calls have the same delay as other messages, and connections break during a partition.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use pogo_core::{
    id::{ChildId, MemberName},
    membership::{Incoming, MembershipError, Stream},
    node::ChildInfo,
    runtime::{Asker, ChildRunner, ClusterView, PendingStream},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split},
    runtime::Handle,
    sync::{mpsc, watch},
    time::sleep,
};

/// The maximum number of connections waiting to be accepted.
const WAITING: usize = 64;
/// The buffer size in each direction, in bytes.
const UNDER_WAY: usize = 64 * 1024;

/// A cheaply cloned handle to the simulated network.
#[derive(Debug, Clone)]
pub(super) struct Net(Arc<Mutex<Shared>>, Handle, Duration);

#[derive(Debug, Default)]
struct Shared {
    seats: BTreeMap<MemberName, Seat>,
    /// The sides of the current partition. Unlisted members form one more side.
    groups: Vec<BTreeSet<MemberName>>,
    processes: u64,
    /// The processes that have left gracefully. Data on their connections still arrives.
    left: BTreeSet<u64>,
}

/// A member name and the sequence number of its process.
type Process = (MemberName, u64);

/// The network state of one member's process.
#[derive(Debug)]
struct Seat {
    asker: Asker,
    streams: mpsc::Sender<Incoming>,
    /// The process's sequence number, unique across all members.
    number: u64,
    /// A status channel for each child that this process watches.
    sights: BTreeMap<ChildId, watch::Sender<Option<ChildInfo>>>,
}

/// One process's attachment to the simulated network.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) asker: Asker,
    net: Net,
    number: u64,
}

impl Endpoint {
    /// Keeps the process's connections open until its listener has shut down gracefully.
    pub(super) fn close_after(self, shutdown: impl Future<Output = ()> + Send + 'static) {
        self.net.lock().left.insert(self.number);
        self.net.1.spawn(shutdown);
    }
}

impl Net {
    /// Creates a network that delays each message by `delay`.
    pub(super) fn new(runtime: Handle, delay: Duration) -> Self {
        Self(Arc::default(), runtime, delay)
    }

    /// Attaches a new process to the network.
    pub(super) fn join(&self, member: &MemberName, runner: &mut ChildRunner) -> Endpoint {
        let (streams, incoming) = mpsc::channel(WAITING);
        runner.listen(incoming);
        let mut shared = self.lock();
        shared.processes += 1;
        let number = shared.processes;
        let asker = runner.asker(Eyes { net: self.clone(), process: (member.clone(), number) });
        let seat = Seat { asker: asker.clone(), streams, number, sights: BTreeMap::new() };
        shared.seats.insert(member.clone(), seat);
        Endpoint { asker, net: self.clone(), number }
    }

    /// Returns the member's client for calling children, or `None` if the member is down.
    pub(super) fn asker(&self, member: &MemberName) -> Option<Asker> {
        let shared = self.lock();
        let seat = shared.seats.get(member).filter(|seat| !seat.streams.is_closed());
        seat.map(|seat| seat.asker.clone())
    }

    /// Drops all processes, which breaks their reference cycles with the network.
    pub(super) fn end(&self) {
        let seats = std::mem::take(&mut self.lock().seats);
        drop(seats);
    }

    pub(super) fn cut(&self, groups: Vec<BTreeSet<MemberName>>) {
        self.lock().groups = groups;
    }

    /// Updates each member's watch channels with the child status that `see` returns.
    pub(super) fn look(&self, see: impl Fn(&MemberName, &ChildId) -> Option<ChildInfo>) {
        for (member, seat) in &self.lock().seats {
            for (child, sight) in &seat.sights {
                let now = see(member, child);
                sight.send_if_modified(|known| {
                    let is_new = *known != now;
                    *known = now;
                    is_new
                });
            }
        }
    }

    /// Returns whether any member is watching a child.
    pub(super) fn is_used(&self) -> bool {
        self.lock().seats.values().any(|seat| !seat.sights.is_empty())
    }

    /// Returns whether both processes are running and can reach each other.
    fn connects(&self, pair: &[Process; 2]) -> bool {
        let shared = self.lock();
        let lives = |(name, number): &Process| {
            let seat = shared.seats.get(name).filter(|seat| seat.number == *number);
            seat.is_some_and(|seat| !seat.streams.is_closed()) || shared.left.contains(number)
        };
        let group = |name| shared.groups.iter().position(|group| group.contains(name));
        let [one, other] = pair;
        pair.iter().all(lives) && group(&one.0) == group(&other.0)
    }

    /// Forwards bytes in one direction until the stream closes or connectivity is lost.
    async fn carry(
        self,
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
        pair: [Process; 2],
    ) {
        let mut bytes = vec![0; UNDER_WAY];
        while let Ok(length) = from.read(&mut bytes).await
            && length > 0
        {
            sleep(self.2).await;
            let said = bytes.get(..length).unwrap_or_default();
            if !self.connects(&pair) || to.write_all(said).await.is_err() {
                return;
            }
        }
    }

    /// Locks the state. Poisoning is ignored because no update can be left half done.
    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Lets one process locate children and connect to their members.
struct Eyes {
    net: Net,
    process: Process,
}

impl ClusterView for Eyes {
    fn watch(&self, child: &ChildId) -> watch::Receiver<Option<ChildInfo>> {
        let mut shared = self.net.lock();
        let sight = shared.seats.get_mut(&self.process.0).map(|seat| {
            // The simulation fills in the real status before time advances.
            seat.sights.entry(child.clone()).or_insert_with(|| watch::Sender::new(None)).subscribe()
        });
        sight.unwrap_or_else(|| watch::Sender::new(None).subscribe())
    }

    fn open(&self, to: &MemberName) -> PendingStream {
        let (net, from, to) = (self.net.clone(), self.process.clone(), to.clone());
        Box::pin(async move {
            let unavailable = || MembershipError::Unavailable {
                backend: "the simulated cluster",
                reason: "the member is down or unreachable".to_owned(),
            };
            sleep(net.2).await;
            let there = net.lock().seats.get(&to).map(|seat| (seat.streams.clone(), seat.number));
            let (there, number) = there.ok_or_else(unavailable)?;
            let pair = [from, (to, number)];
            if !net.connects(&pair) {
                return Err(unavailable());
            }
            let (ours, near) = duplex(UNDER_WAY);
            let (far, theirs) = duplex(UNDER_WAY);
            let take_up = Box::new(move || Ok(Box::new(theirs) as Stream));
            there.try_send(take_up).map_err(|_gone| unavailable())?;
            let ((near_in, near_out), (far_in, far_out)) = (split(near), split(far));
            // A failure in either direction closes the whole connection.
            let (forth, back) = (
                net.clone().carry(near_in, far_out, pair.clone()),
                net.clone().carry(far_in, near_out, pair.clone()),
            );
            net.1.spawn(async move {
                tokio::select! {
                    () = forth => {}
                    () = back => {}
                }
            });
            Ok(Box::new(ours) as Stream)
        })
    }
}

impl fmt::Debug for Eyes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Eyes").field("process", &self.process).finish_non_exhaustive()
    }
}
