//! A simulated host: its clocks and its running process, if any.

use std::{
    collections::BTreeMap,
    num::NonZeroU32,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, FencingToken, Kind, MemberName, RunId},
    membership::MemberMetadata,
    node::Node,
    spec::Labels,
    time::{Clock, Now, Timestamp, WallTime},
};
use pogo_runtime::ChildRunner;
use tokio::time::Instant;

use super::{
    backend::Session, events::Process, fences::Fence, requests::Handler, stalls::Stall,
    supervisor_handles::Handles,
};
use crate::{
    invariant::Observer,
    plan::{ChildPlan, KIND},
};

/// The true wall time at the start of a run; any moment would do.
const EPOCH_MILLIS: i64 = 1_700_000_000_000;

const MILLION: u128 = 1_000_000;

/// A simulated machine that can run one member process at a time.
#[derive(Debug)]
pub(super) struct Host {
    /// The member name that the host's processes request. It may duplicate another host's name.
    pub(super) name: MemberName,
    /// The clock skew and drift shared by all of the host's processes.
    pub(super) clock: HostClock,
    /// The number of processes started on this host.
    pub(super) starts: u64,
    /// Whether the host is left faulty and its events are ignored.
    pub(super) is_abandoned: bool,
    /// The running process, if any.
    pub(super) up: Option<RunningProcess>,
}

/// The state of a running member process.
#[derive(Debug)]
pub(super) struct RunningProcess {
    pub(super) node: Node,
    pub(super) boot: BootId,
    pub(super) clock: HostClock,
    pub(super) session: Option<Session>,
    pub(super) joins: u64,
    /// The quorum in the URL with which the process was started.
    pub(super) quorum: Option<NonZeroU32>,
    pub(super) wakes_at: Option<Timestamp>,
    pub(super) delivers_at: Option<Timestamp>,
    pub(super) view: Option<u64>,
    pub(super) runs: BTreeMap<(ChildId, RunId), Run>,
    pub(super) fences: BTreeMap<RunId, Fence>,
    /// The process's pause and slowdown state.
    pub(super) stall: Stall,
    /// Whether a lease deadline check is scheduled for the process's strict instances (R16).
    pub(super) is_fenced: bool,
    /// Runs the real children, if the test kit is in use.
    pub(super) real: Option<ChildRunner>,
    /// Without the test kit, this is created by the first operation that needs a supervisor.
    pub(super) handles: Option<Handles>,
    /// Whether the node has had an input since its handles were last served.
    pub(super) has_changed: bool,
    /// The time allowed for a drain that a handle has requested.
    pub(super) requested_drain: Option<Duration>,
    pub(super) observer: Observer,
    /// When the process will have sent all the state that it has written so far.
    pub(super) uplink_free_at: Timestamp,
    /// When the records that the process has published so far will have reached the backend.
    pub(super) published_by: Timestamp,
}

/// An execution of a child.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) plan: ChildPlan,
    pub(super) strict: bool,
    pub(super) token: Option<FencingToken>,
    /// The number of writes scheduled to the external resource so far.
    pub(super) writes: u64,
    pub(super) stopping: bool,
    pub(super) handler: Handler,
}

/// A process's wall and monotonic clocks. Converts between simulation time and local time.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct HostClock {
    /// How far the wall clock is ahead of the true time.
    pub(super) skew_millis: i64,
    /// By how many parts per million the monotonic clock is fast.
    pub(super) drift: i32,
    /// How far the monotonic clock has jumped forward.
    pub(super) jumped: Duration,
    /// The time of the latest jump, and the total of the jumps before it.
    pub(super) jump: (Timestamp, Duration),
    /// When the process was started.
    pub(super) started: Timestamp,
}

impl HostClock {
    /// Reads both clocks at simulation time `now`.
    pub(super) fn read(self, now: Timestamp) -> Now {
        let elapsed = i64::try_from(now.as_nanos() / 1_000_000).unwrap_or(i64::MAX);
        let wall = EPOCH_MILLIS.saturating_add(elapsed).saturating_add(self.skew_millis);
        Now { mono: self.local_time(now), wall: WallTime::from_millis(wall.unsigned_abs()) }
    }

    /// Returns the clock for a process that starts at `now`.
    pub(super) fn starting(self, now: Timestamp) -> Self {
        let skew_millis = self.skew_millis;
        let drift = self.drift;
        Self { skew_millis, drift, started: now, ..Self::default() }
    }

    /// Returns this clock after a forward jump at `now`.
    pub(super) fn jumping(self, now: Timestamp, by: Duration) -> Self {
        Self { jumped: self.jumped + by, jump: (now, self.jumped), ..self }
    }

    /// Converts simulation time to local monotonic time. For past times, only the latest jump is
    /// undone.
    pub(super) fn local_time(self, at: Timestamp) -> Timestamp {
        let (jumped_at, before) = self.jump;
        let jumped = if at < jumped_at { before } else { self.jumped };
        if self.drift == 0 {
            return Timestamp::ZERO + at.since(self.started) + jumped;
        }
        let nanos = at.since(self.started).as_nanos() * self.rate() / MILLION;
        Timestamp::ZERO + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)) + jumped
    }

    /// Returns the earliest simulation time, not before `now`, at which the clock has reached
    /// `local`.
    pub(super) fn world_time(self, local: Timestamp, now: Timestamp) -> Timestamp {
        let since = local.since(Timestamp::ZERO + self.jumped);
        if self.drift == 0 {
            return (self.started + since).max(now);
        }
        let nanos = (since.as_nanos() * MILLION).div_ceil(self.rate());
        let since = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        (self.started + since).max(now)
    }

    fn rate(self) -> u128 {
        MILLION.saturating_add_signed(i128::from(self.drift)).max(1)
    }
}

/// The clock of a process's real code: the simulation time, and the wall clock of its host.
#[derive(Debug, Default)]
pub(super) struct SharedClock {
    /// When the simulation began on tokio's clock. Without it, time advances only through `set`.
    began: Option<Instant>,
    latest: Mutex<(Timestamp, HostClock)>,
}

impl SharedClock {
    pub(super) const fn since(began: Instant, host: HostClock) -> Self {
        Self { began: Some(began), latest: Mutex::new((Timestamp::ZERO, host)) }
    }

    pub(super) fn set(&self, now: Timestamp, host: HostClock) {
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner) = (now, host);
    }
}

impl Clock for SharedClock {
    fn now(&self) -> Now {
        let (latest, host) = *self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let mono = self.began.map_or(latest, |it| Timestamp::from_start(it.elapsed()));
        Now { mono, ..host.read(mono) }
    }
}

impl Host {
    pub(super) fn new(name: &MemberName, clock: HostClock) -> Self {
        Self { name: name.clone(), clock, starts: 0, is_abandoned: false, up: None }
    }

    /// Returns the ID of the host's current process.
    pub(super) fn process(&self, name: &MemberName) -> Process {
        Process { host: name.clone(), start: self.starts }
    }
}

impl RunningProcess {
    pub(super) fn has_tasks(&self) -> bool {
        self.handles.as_ref().is_some_and(|it| !it.tasks.is_empty())
    }

    /// Passes the node's quorum deadlines to the children. Real ones get them in simulation time.
    pub(super) fn renew_quorums(&mut self, now: Timestamp) {
        self.renew_fences(now);

        let Some(real) = &mut self.real else { return };
        real.renew_quorums(self.node.inspect(), |until| {
            let is_ahead = until > self.clock.local_time(now);
            if is_ahead { self.clock.world_time(until, now) } else { Timestamp::ZERO }
        });
    }

    /// Returns the node's next timer deadline, in simulation time.
    pub(super) fn deadline(&self, now: Timestamp) -> Option<Timestamp> {
        let local = self.node.poll_timeout()?;
        (local != Timestamp::MAX).then(|| self.clock.world_time(local, now))
    }
}

/// Returns the metadata that every simulated member advertises.
pub(super) fn metadata() -> MemberMetadata {
    let kinds = Kind::new(KIND).into_iter().collect();
    MemberMetadata { weight: 1, labels: Labels::new(), kinds, version: String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(nanos: u64) -> Timestamp {
        Timestamp::from_nanos(nanos)
    }

    #[test]
    fn world_time_is_the_first_instant_at_which_a_local_deadline_is_due() {
        for drift in [-1_000, -1, 0, 1, 999] {
            for jumped in [Duration::ZERO, Duration::from_secs(3)] {
                let clock = HostClock { drift, jumped, started: at(77), ..HostClock::default() };
                for local in
                    [3_000_000_000, 3_000_000_001, 9_999_999_999, u64::from(u32::MAX) << 16]
                {
                    let due = clock.world_time(at(local), Timestamp::ZERO);
                    assert!(clock.local_time(due) >= at(local), "{clock:?}");
                    let before = at(due.as_nanos() - 1);
                    assert!(clock.local_time(before) < at(local) || before < clock.started);
                }
            }
        }
    }

    #[test]
    fn drift_and_jumps_move_the_monotonic_clock_and_nothing_else() {
        let clock = HostClock { started: at(0), ..HostClock::default() };
        let second = at(1_000_000_000);
        assert_eq!(clock.read(second).mono, second);
        let fast = HostClock { drift: 1_000, ..clock };
        let fast = fast.jumping(at(900_000_000), Duration::from_secs(2));
        assert_eq!(fast.local_time(at(800_000_000)), at(800_800_000), "before the jump");
        assert_eq!(fast.read(second).mono, at(3_001_000_000));
        assert_eq!(fast.read(second).wall, clock.read(second).wall);
        assert_eq!(fast.world_time(at(5), second), second, "a past deadline is due now");
    }
}
