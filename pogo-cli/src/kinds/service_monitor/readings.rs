//! Shared storage for the latest probe result of every monitor in this process.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    probe::{Probe, ProbeError},
    service::Service,
};

/// A monitor's probe counters. They are handed over in a planned move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// Total number of probes. A crash resets it.
    pub probes: u64,
    /// Number of failed probes.
    pub failures: u64,
    /// Number of failed probes since the last successful one.
    pub consecutive_failures: u64,
}

impl Tally {
    /// Adds a probe's result to the counters.
    pub fn count(&mut self, probe: &Probe) {
        self.probes += 1;
        if probe.outcome.is_ok() {
            self.consecutive_failures = 0;
        } else {
            self.failures += 1;
            self.consecutive_failures += 1;
        }
    }
}

/// A monitor's last result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reading {
    /// The service's name.
    pub service: String,
    /// When the probe ended.
    pub at: Instant,
    /// Duration of the probe.
    pub latency: Duration,
    /// Success, or the reason why the probe failed.
    pub outcome: Result<(), ProbeError>,
    /// The monitor's counters, including this probe.
    pub tally: Tally,
}

impl Reading {
    /// Creates a reading for a probe that has just finished.
    pub(crate) fn of(service: &Service, probe: Probe, tally: &Tally) -> Self {
        Self {
            service: service.name().to_owned(),
            at: Instant::now(),
            latency: probe.latency,
            outcome: probe.outcome,
            tally: tally.clone(),
        }
    }
}

/// The latest reading of each monitor and the totals of each service. Clones share the same data.
#[derive(Debug, Clone, Default)]
pub(crate) struct Board {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Debug, Default)]
struct Inner {
    readings: BTreeMap<String, Reading>,
    totals: BTreeMap<String, Totals>,
}

/// Probe counts of one service, summed over all monitors in this process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Total number of probes.
    pub probes: u64,
    /// Number of failed probes.
    pub failures: u64,
}

impl Board {
    /// Stores the latest reading of the monitor `child` and updates the totals.
    pub(crate) fn post(&self, child: &str, reading: Reading) {
        let mut inner = self.inner();
        let totals = inner.totals.entry(reading.service.clone()).or_default();
        totals.probes += 1;
        totals.failures += u64::from(reading.outcome.is_err());
        inner.readings.insert(child.to_owned(), reading);
    }

    /// Returns the latest readings by child id.
    pub(crate) fn readings(&self) -> BTreeMap<String, Reading> {
        self.inner().readings.clone()
    }

    /// Returns the probe counts of a service.
    pub(crate) fn totals(&self, service: &str) -> Totals {
        self.inner().totals.get(service).copied().unwrap_or_default()
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
