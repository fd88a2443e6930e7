//! A process is a paused runtime that makes progress only when the test steps it.
//!
//! It therefore has its own monotonic clock. It freezes if it is not stepped, and all its tasks end if it is dropped.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::BootId,
    time::{Clock, Now, Timestamp, WallTime},
};
use tokio::{
    runtime::{Builder, Runtime},
    sync::{SetOnce, mpsc},
    task::JoinHandle,
    time::advance,
};

use super::Member;
use crate::{
    store::Server,
    virtual_time::{MILLISECOND, VirtualClock, pass},
};

const MILLION: u64 = 1_000_000;
/// The largest drift of a monotonic clock, in parts per million.
const MAX_DRIFT: u64 = 1_000;

/// What the code in a process gets from its machine.
#[derive(Debug)]
pub(super) struct Machine {
    pub(super) name: &'static str,
    pub(super) id: BootId,
    /// The handle of the member, once that has joined.
    pub(super) member: OnceLock<Member>,
    pub(super) sigterm: SetOnce<()>,
    uptime: Arc<dyn Clock>,
    booted: Now,
    /// How many milliseconds the wall clock is ahead.
    clock_error: Arc<AtomicI64>,
}

impl Clock for Machine {
    fn now(&self) -> Now {
        let mono = self.uptime.now().mono;
        let exact = self.booted.wall.as_millis() + mono.as_nanos() / MILLION;
        let wall = exact.saturating_add_signed(self.clock_error.load(Ordering::Relaxed));
        Now { mono, wall: WallTime::from_millis(wall) }
    }
}

/// Receives a delay for the driver after each freeze.
pub(super) struct Thaws(mpsc::UnboundedReceiver<Duration>);

impl Thaws {
    /// Runs the driver. In production it has a thread of its own, which can resume later than those of the children.
    pub(super) async fn drive(mut self, mut driver: BoxFuture<'static, ()>) {
        loop {
            tokio::select! {
                biased;
                Some(delay) = self.0.recv() => pass(delay).await,
                () = &mut driver => return,
            }
        }
    }
}

pub(super) struct Process {
    pub(super) machine: Arc<Machine>,
    pub(super) runtime: Runtime,
    pub(super) main: JoinHandle<()>,
    thaws: mpsc::UnboundedSender<Duration>,
    server: Server,
    /// The speed of the monotonic clock, in parts per million.
    speed: u64,
}

impl Process {
    pub(super) fn boot<Main: Future<Output = ()> + Send + 'static>(
        name: &'static str,
        server: &Server,
        clock_error: Arc<AtomicI64>,
        main: impl FnOnce(Arc<Machine>, Thaws) -> Main,
    ) -> Self {
        // After a freeze, the intervals decide how the expired timers interleave with the data that has arrived.
        let interval = || [1, 2, 3, 61][server.below(4)];
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .event_interval(interval())
            .global_queue_interval(interval())
            .build()
            .unwrap();

        let machine = Arc::new(Machine {
            name,
            id: BootId::from_random(u128::from(server.random_u64()) << 64),
            member: OnceLock::new(),
            sigterm: SetOnce::new(),
            uptime: runtime.block_on(async { VirtualClock::start() }),
            booted: server.clock.now(),
            clock_error,
        });

        let (thaws, delays) = mpsc::unbounded_channel();
        let main = runtime.spawn(main(Arc::clone(&machine), Thaws(delays)));
        let speed = MILLION - MAX_DRIFT + server.random_u64() % (2 * MAX_DRIFT);
        Self { machine, runtime, main, thaws, server: server.clone(), speed }
    }

    /// Runs the tasks for a slice of the server's time.
    pub(super) fn step(&self, from: Timestamp, until: Timestamp) {
        let frozen_for = self.uptime_at(from).since(self.machine.uptime.now().mono);
        let slice = self.uptime_at(until).since(self.uptime_at(from));

        self.runtime.block_on(async {
            if frozen_for.is_zero() {
                return pass(slice).await;
            }
            if self.server.chance(50) {
                // The receiver is gone if the driver has ended.
                _ = self.thaws.send(self.server.up_to(MILLISECOND * 50));
            }

            // The clock jumps before any task is polled.
            advance(frozen_for).await;
            pass(slice).await;
        });
    }

    /// Converts the server's time. The result is in whole milliseconds, like tokio's timers.
    fn uptime_at(&self, time: Timestamp) -> Timestamp {
        let millis = (time.as_nanos() - self.machine.booted.mono.as_nanos()) / MILLION;
        Timestamp::from_start(Duration::from_millis(millis * self.speed / MILLION))
    }
}
