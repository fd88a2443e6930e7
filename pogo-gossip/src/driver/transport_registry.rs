//! Tracks the transports in this process, so that supervisors with equal settings share one.

use std::sync::{Arc, Mutex, MutexGuard, Weak};

use pogo_backend::store::lock;
use pogo_core::membership::MembershipError;
use tokio::sync::{Mutex as AsyncMutex, watch};

use super::{
    Network, Settings,
    thread::{Transport, start},
};

/// A running transport and its settings.
pub type RunningTransport<N> = (Settings<<N as Network>::Config>, Arc<Transport<N>>);

/// The set of transports, keyed by their settings.
#[derive(Debug)]
pub struct Registry<N: Network> {
    entries: Mutex<Vec<Arc<Entry<N>>>>,
}

/// The registry entry of a starting, running or stopped transport.
#[derive(Debug)]
struct Entry<N: Network> {
    settings: Settings<N::Config>,
    /// Held while starting the transport, to prevent concurrent starts.
    starting: AsyncMutex<()>,
    running: Mutex<Running<N>>,
}

#[derive(Debug)]
struct Running<N: Network> {
    transport: Weak<Transport<N>>,
    /// A channel that closes when the network has shut down.
    network: Option<watch::Receiver<()>>,
}

impl<N: Network> Default for Registry<N> {
    fn default() -> Self {
        Self { entries: Mutex::default() }
    }
}

impl<N: Network> Registry<N> {
    /// Returns the transport for `settings`, starting it if needed.
    ///
    /// # Errors
    /// Returns a [`MembershipError`] if it cannot start. Nothing is left running.
    ///
    /// # Cancel safety
    /// Dropping the future stops a transport that it started.
    pub async fn transport(
        &self,
        settings: Settings<N::Config>,
    ) -> Result<Arc<Transport<N>>, MembershipError> {
        let (entry, conflicts) = self.entry(&settings);
        for conflict in conflicts {
            conflict.wait_for_address(&settings).await?;
        }
        let _starting = entry.starting.lock().await;
        if let Some(transport) = entry.transport() {
            return Ok(transport);
        }
        entry.closed().await;
        let (open, network) = watch::channel(());
        entry.running().network = Some(network);
        let transport = Arc::new(start(settings, open).await?);
        entry.running().transport = Arc::downgrade(&transport);
        Ok(transport)
    }

    /// Returns all running transports with their settings.
    pub fn running(&self) -> Vec<RunningTransport<N>> {
        let entries = lock(&self.entries);
        let running = entries.iter().filter_map(|it| Some((it.settings.clone(), it.transport()?)));
        running.collect()
    }

    /// Waits until the stopping transports for `config` have announced their leave and closed.
    ///
    /// # Cancel safety
    /// Dropping the future does not affect the transports.
    pub async fn flush(&self, config: &N::Config) {
        let entries = lock(&self.entries).clone();
        for entry in entries {
            if entry.settings.config == *config
                && let Ok(_starting) = entry.starting.try_lock()
                && entry.transport().is_none()
            {
                entry.closed().await;
            }
        }
    }

    /// Returns the entry for `settings` and any other entries with the same listen address.
    fn entry(&self, settings: &Settings<N::Config>) -> (Arc<Entry<N>>, Vec<Arc<Entry<N>>>) {
        let mut entries = lock(&self.entries);
        entries.retain(|entry| Arc::strong_count(entry) > 1 || entry.is_in_use());
        let address = N::listens_on(&settings.config);
        let is_conflict = |entry: &&Arc<Entry<N>>| {
            address.is_some()
                && N::listens_on(&entry.settings.config) == address
                && entry.settings != *settings
        };
        let conflicts = entries.iter().filter(is_conflict).cloned().collect();
        if let Some(entry) = entries.iter().find(|entry| entry.settings == *settings) {
            return (Arc::clone(entry), conflicts);
        }
        let entry = Arc::new(Entry {
            settings: settings.clone(),
            starting: AsyncMutex::default(),
            running: Mutex::new(Running { transport: Weak::new(), network: None }),
        });
        entries.push(Arc::clone(&entry));
        (entry, conflicts)
    }
}

impl<N: Network> Entry<N> {
    fn running(&self) -> MutexGuard<'_, Running<N>> {
        lock(&self.running)
    }

    fn transport(&self) -> Option<Arc<Transport<N>>> {
        self.running().transport.upgrade().filter(|transport| transport.is_running())
    }

    fn is_in_use(&self) -> bool {
        let running = self.running();
        // `has_changed` fails once the driver thread has dropped the sender.
        running.network.as_ref().is_some_and(|network| network.has_changed().is_ok())
    }

    /// Waits for a stopped transport to close its network.
    async fn closed(&self) {
        let network = self.running().network.clone();
        if let Some(mut network) = network {
            while network.changed().await.is_ok() {}
        }
    }

    /// Waits for this entry to release its address. Fails if its transport is still running.
    async fn wait_for_address(&self, other: &Settings<N::Config>) -> Result<(), MembershipError> {
        let _starting = self.starting.lock().await;
        if self.transport().is_none() {
            self.closed().await;
            return Ok(());
        }
        let Settings { config, cluster } = other;
        let what = if self.settings.cluster == *cluster {
            "with other settings: give supervisors that share an address the same URL".to_owned()
        } else {
            let theirs = &self.settings.cluster;
            format!("for cluster {theirs:?}: give cluster {cluster:?} another port")
        };
        let address = N::listens_on(config).unwrap_or_default();
        let reason = format!("this process already listens on {address} {what}");
        Err(MembershipError::Misconfigured { backend: N::NAME, reason })
    }
}
