//! Backends for test clusters: in-memory, or gossip over loopback sockets.

use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use pogo::{
    backend::{AllBackends, Backends, membership::Membership},
    error::MembershipError,
};
use pogo_conformance::free_address;
use pogo_core::membership::{Capabilities, Join, MissingSetting, Session};
use pogo_membership_memory::MemoryBackend;

/// Which backend a test runs on.
#[derive(Debug, Clone, Copy)]
pub(crate) enum On {
    Memory,
    Gossip,
}

/// Generates the tests `memory::NAME` and `gossip::NAME` for each function.
macro_rules! on_every_backend {
    ($($name:ident,)*) => {
        mod memory {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() {
                    super::$name(crate::cluster::On::Memory).await;
                }
            )*
        }
        mod gossip {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() {
                    super::$name(crate::cluster::On::Gossip).await;
                }
            )*
        }
    };
}
pub(crate) use on_every_backend;

/// The backend of one cluster.
#[derive(Debug, Clone)]
pub(super) enum Backend {
    Memory(MemoryBackend),
    /// Gossip, with the addresses of the members that have joined so far.
    Gossip(Arc<Mutex<Vec<String>>>),
}

impl Backend {
    pub(super) fn new(on: On) -> Self {
        match on {
            On::Memory => Self::Memory(MemoryBackend::shared()),
            On::Gossip => Self::Gossip(Arc::default()),
        }
    }

    /// Returns a backend for a new member.
    pub(super) fn membership(&self) -> Arc<dyn Membership> {
        match self {
            Self::Memory(backend) => Arc::new(backend.clone()),
            Self::Gossip(addresses) => {
                let open =
                    AllBackends::open("gossip://127.0.0.1:0?accept_loss=yes").expect("valid URL");
                let latest = Mutex::new(open.membership);
                Arc::new(Loopback { addresses: Arc::clone(addresses), latest })
            }
        }
    }
}

/// A gossip backend that picks a free port on join and uses earlier members as seeds.
#[derive(Debug)]
struct Loopback {
    addresses: Arc<Mutex<Vec<String>>>,
    /// The backend of the latest join, or one without seeds before the first.
    latest: Mutex<Arc<dyn Membership>>,
}

impl Loopback {
    fn latest(&self) -> Arc<dyn Membership> {
        Arc::clone(&self.latest.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Picks a free address and returns it with the comma-separated seeds.
    fn choose(&self) -> (String, String) {
        let address = free_address().expect("a free port").to_string();
        let mut addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        let seeds = addresses.join(",");
        addresses.push(address.clone());
        (address, seeds)
    }

    fn give_up(&self, address: &str) {
        let mut addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        addresses.retain(|it| it != address);
    }
}

#[async_trait]
#[warn(clippy::missing_trait_methods, reason = "a wrapper must forward every method")]
impl Membership for Loopback {
    fn name(&self) -> &'static str {
        "gossip"
    }

    fn capabilities(&self) -> Capabilities {
        self.latest().capabilities()
    }

    fn accepts_best_effort_claims(&self) -> bool {
        self.latest().accepts_best_effort_claims()
    }

    fn votes(&self) -> bool {
        self.latest().votes()
    }

    fn waits_for_others(&self) -> bool {
        self.latest().waits_for_others()
    }

    fn is_join_progressing(&self) -> bool {
        self.latest().is_join_progressing()
    }

    fn is_join_waiting_for_lease(&self) -> bool {
        self.latest().is_join_waiting_for_lease()
    }

    async fn missing_settings(&self, join: &Join) -> Vec<MissingSetting> {
        self.latest().missing_settings(join).await
    }

    async fn flush(&self) {
        self.latest().flush().await;
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        let (address, seeds) = self.choose();
        let cluster = &join.cluster;
        let seeds = if seeds.is_empty() { seeds } else { format!("&seeds={seeds}") };
        let url = format!("gossip://{address}?accept_loss=yes&cluster={cluster}{seeds}");
        let backend = AllBackends::open(&url).expect("valid URL");
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner) =
            Arc::clone(&backend.membership);

        let joined = backend.membership.join(join).await;
        if joined.is_err() {
            self.give_up(&address);
        }
        joined
    }
}
