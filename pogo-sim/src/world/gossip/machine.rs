//! A machine and the process that runs there, if any.

use std::{
    fmt::Debug,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    num::NonZeroU32,
    time::Duration,
};

use pogo_core::{
    id::MemberName,
    time::{Now, Timestamp},
};
use pogo_gossip::{
    engine::{Config, DiskId, Engine, Input, Output},
    shared_records::{Change, SharedStore},
};

use super::MachineIndex;
use crate::world::host::HostClock;

/// The capacity of a socket's receive buffer, in datagrams.
const SOCKET_BUFFER: usize = 256;

/// The interface that the network needs from a gossip engine. Tests substitute a recorder.
pub(in crate::world) trait Endpoint: Debug {
    fn new(config: Config, preset_window: Duration, seed: u64, now: Now) -> Self;
    fn handle(&mut self, now: Now, input: Input);
    fn poll_output(&mut self) -> Option<Output>;
    fn poll_timeout(&self) -> Option<Timestamp>;
    /// Loads the records of a disk, and begins to log changes.
    fn open_disk(&mut self, _log: &[Change]) {}
    fn append_changes(&mut self, _log: &mut Vec<Change>) {}
    fn use_voter_list(&mut self, _size: NonZeroU32, _disk: DiskId) {}
    fn accept_loss(&mut self) {}
}

impl Endpoint for Engine {
    fn new(config: Config, preset_window: Duration, seed: u64, now: Now) -> Self {
        Self::with_preset_window(config, preset_window, seed, now)
    }
    fn handle(&mut self, now: Now, input: Input) {
        self.handle(now, input);
    }
    fn poll_output(&mut self) -> Option<Output> {
        self.poll_output()
    }
    fn poll_timeout(&self) -> Option<Timestamp> {
        self.poll_timeout()
    }
    fn open_disk(&mut self, log: &[Change]) {
        let mut records = SharedStore::default();
        records.repeat(log.iter().cloned());
        self.bring_back(records);
        self.note_changes(true);
    }
    fn append_changes(&mut self, log: &mut Vec<Change>) {
        log.append(&mut self.take_changes());
    }
    fn use_voter_list(&mut self, size: NonZeroU32, disk: DiskId) {
        self.use_voter_list(size, disk);
    }
    fn accept_loss(&mut self) {
        self.accept_loss();
    }
}

/// A simulated machine that hosts one member's processes.
#[derive(Debug)]
pub(super) struct Machine<E> {
    pub(super) name: MemberName,
    pub(super) addr: SocketAddr,
    /// Whether other members may use this machine as a seed node.
    pub(super) is_seed: bool,
    /// Whether a process has ever started here.
    pub(super) has_booted: bool,
    /// The machine's side of the current partition.
    pub(super) partition: Option<usize>,
    /// Whether the machine is powered off.
    pub(super) is_gone: bool,
    /// The number of power losses. Each one discards the machine's unsent data.
    pub(super) reboots: u64,
    /// The log of the data directory, without the changes of the running process.
    pub(super) disk: Vec<Change>,
    /// The id of the data directory, once a process with a configured quorum has used it.
    pub(super) disk_id: Option<DiskId>,
    pub(super) running: Option<Running<E>>,
}

/// A running process and its gossip engine.
#[derive(Debug)]
pub(super) struct Running<E> {
    pub(super) start: u64,
    pub(super) engine: E,
    pub(super) clock: HostClock,
    pub(super) seeds: Vec<MachineIndex>,
    pub(super) wakes_at: Option<Timestamp>,
    pub(super) lag: Lag,
}

/// The pause and slowdown state that delays an engine's inputs.
#[derive(Debug, Default)]
pub(super) struct Lag {
    is_paused: bool,
    /// The inputs buffered during a pause.
    held: Vec<Input>,
    datagrams: usize,
    /// The delay with which the process handles each input.
    by: Duration,
    busy_until: Timestamp,
    /// Whether a timer input is already queued.
    is_waking: bool,
}

impl Lag {
    /// Returns the input and when to handle it, or `None` if it was buffered or is a duplicate
    /// timer.
    pub(super) fn admit(&mut self, now: Timestamp, input: Input) -> Option<(Timestamp, Input)> {
        if self.is_paused {
            self.hold(input);
            return None;
        }
        if self.by.is_zero() && self.busy_until <= now {
            return Some((now, input));
        }
        if matches!(input, Input::Timeout) && std::mem::replace(&mut self.is_waking, true) {
            return None;
        }
        self.busy_until = self.busy_until.max(now + self.by);
        Some((self.busy_until, input))
    }

    /// Releases a delayed input, or buffers it if the process has since been paused.
    pub(super) fn release_delayed(&mut self, input: Input) -> Option<Input> {
        if matches!(input, Input::Timeout) {
            self.is_waking = false;
        }
        if self.is_paused {
            self.hold(input);
            return None;
        }
        Some(input)
    }

    pub(super) const fn pause(&mut self) {
        self.is_paused = true;
    }

    pub(super) fn resume(&mut self) -> Vec<Input> {
        self.is_paused = false;
        self.datagrams = 0;
        std::mem::take(&mut self.held)
    }

    pub(super) const fn slow(&mut self, by: Duration) {
        self.by = by;
    }

    /// Buffers input for a paused process as an operating system would: all stream data, and
    /// datagrams until the socket buffer is full. Timers are dropped and rechecked on resume.
    fn hold(&mut self, input: Input) {
        match &input {
            Input::Timeout => return,
            Input::Datagram { .. } if self.datagrams >= SOCKET_BUFFER => return,
            Input::Datagram { .. } => self.datagrams += 1,
            _ => {}
        }
        self.held.push(input);
    }
}

impl<E: Endpoint> Machine<E> {
    pub(super) fn end_process(&mut self) {
        if let Some(mut running) = self.running.take() {
            running.engine.append_changes(&mut self.disk);
        }
    }

    pub(super) fn new(name: &MemberName, index: MachineIndex, is_seed: bool) -> Self {
        let host = u32::try_from(index).unwrap_or(u32::MAX).saturating_add(1);
        let ip = Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 0).to_bits().saturating_add(host));
        Self {
            name: name.clone(),
            addr: SocketAddr::new(IpAddr::V4(ip), 7946),
            is_seed,
            has_booted: false,
            partition: None,
            is_gone: false,
            reboots: 0,
            disk: Vec::new(),
            disk_id: None,
            running: None,
        }
    }
}

impl<E: Endpoint> Running<E> {
    /// Returns the engine's next timer deadline, in simulation time.
    pub(super) fn deadline(&self, now: Timestamp) -> Option<Timestamp> {
        let local = self.engine.poll_timeout()?;
        (local != Timestamp::MAX).then(|| self.clock.world_time(local, now))
    }
}
