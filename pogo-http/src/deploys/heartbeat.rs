//! Distinguishes a deploy in progress from an abandoned one.
//!
//! The command that drives a deploy sends heartbeats. While they arrive, its agent raises a signal with the deploy's id.
//! All members see that signal, it needs no synchronized clocks, and it ends if the agent fails.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{Json, extract::State};
use pogo_core::node::Signal;
use pogo_runtime::{Stopped, Supervisor, internal};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{sync::mpsc, time::timeout};

use crate::{Interface, error::ApiError, routes::extract::QueryParams};

/// The recipient of the signals. It is not a real child.
const RECIPIENT: &str = "pogo.deploy-heartbeat";
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of deploys. A member publishes only 64 signals, and triggers need them too.
const MAX_ACTIVE: usize = 32;

/// For each deploy, a channel to the task that holds its signal.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats(Mutex<BTreeMap<u64, mpsc::Sender<()>>>);

impl Heartbeats {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, mpsc::Sender<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HeartbeatQuery {
    id: u64,
    active: bool,
}

pub(crate) async fn receive(
    State(api): State<Interface>,
    QueryParams(query): QueryParams<HeartbeatQuery>,
) -> Result<Json<Value>, ApiError> {
    if query.active {
        // A member that is still starting cannot renew anything.
        api.supervisor()?;
        renew(&api, query.id);
    } else {
        api.heartbeats().lock().remove(&query.id);
    }
    Ok(Json(json!({})))
}

/// Marks the deploy as active for another [`TIMEOUT`].
pub(super) fn renew(api: &Interface, id: u64) {
    let (Ok(supervisor), Ok(child)) = (api.supervisor(), RECIPIENT.parse()) else { return };
    let mut active = api.heartbeats().lock();
    active.retain(|_, task| !task.is_closed());
    if let Some(task) = active.get(&id) {
        // A full channel already holds a heartbeat.
        let _sent = task.try_send(());
    } else if active.len() < MAX_ACTIVE {
        let (sender, mut beats) = mpsc::channel(1);
        active.insert(id, sender);
        drop(active);
        let signal = internal::raise(supervisor, Signal { child, number: id });
        api.spawn(async move {
            while timeout(TIMEOUT, beats.recv()).await == Ok(Some(())) {}
            drop(signal);
        });
    }
}

/// Returns the ids of the deploys that a command is driving, through any member.
pub(super) async fn active(supervisor: &Supervisor<()>) -> Result<BTreeSet<u64>, Stopped> {
    let signals = internal::signals(supervisor).await?.borrow().clone();
    Ok(signals.iter().filter(|it| it.child.as_str() == RECIPIENT).map(|it| it.number).collect())
}
