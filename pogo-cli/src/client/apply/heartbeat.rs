//! Notifies the cluster that a command is driving a deploy, so that `pogo status` does not report it as abandoned.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use hyper::Method;
use serde::de::IgnoredAny;
use tokio::time::{sleep, timeout};

use crate::client::api::Client;

/// The agent waits 30 s for the next heartbeat.
const INTERVAL: Duration = Duration::from_secs(8);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The id of the deploy, or 0 until it is recorded. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Heartbeat(Arc<AtomicU64>);

impl Heartbeat {
    pub(super) fn set_id(&self, id: u64) {
        self.0.store(id, Ordering::Relaxed);
    }

    /// Sends heartbeats until `work` ends.
    pub(super) async fn during<T>(&self, client: &Client, work: impl Future<Output = T>) -> T {
        let beat = async {
            loop {
                self.send(client, true).await;
                sleep(INTERVAL).await;
            }
        };
        let result = tokio::select! {
            result = work => result,
            never = beat => never,
        };

        self.send(client, false).await;
        result
    }

    /// Ignores errors, because the deploy does not depend on a heartbeat.
    async fn send(&self, client: &Client, is_active: bool) {
        let id = self.0.load(Ordering::Relaxed);
        if id != 0 {
            let path = format!("/v1/deploys/heartbeat?id={id}&active={is_active}");
            let request = client.agent.request::<IgnoredAny>(Method::POST, &path, None);
            drop(timeout(REQUEST_TIMEOUT, request).await);
        }
    }
}
