//! A request and a message whose handler crashes its member. A fault test sends them to entities of its own.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use pogo_core::id::{BootId, ChildId, IdError};
use pogo_entity::{Consistency, Context, Entity, Handlers, Reply, pending};
use pogo_runtime::{ChildKinds, Supervisor, internal};
use serde::{Deserialize, Serialize};

use super::clients::{Client, until_exit};
use crate::{keyed_random::Draws, world::AbortHook};

/// Crashes a simulated member from inside a handler or child, as a stack overflow would. The member starts again one or two
/// seconds later.
///
/// The future normally never resolves. It has no effect if the member is not simulated. In a [`FaultTest`](super::FaultTest), it has an
/// effect only while faults are injected.
pub async fn crash_member(member: &Supervisor<()>) {
    internal::extension::<_, AbortHook>(member).abort().await;
}

/// How the fatal input reaches its handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FatalInput {
    Request,
    Message,
}

impl FatalInput {
    pub(super) fn of_seed(seed: u64) -> Option<Self> {
        match Draws::new(seed).below("fatal input", "type", 0, 10) {
            0 => Some(Self::Request),
            1 => Some(Self::Message),
            _ => None,
        }
    }

    /// Makes one call after `delay`. The names of its entities, and thus their members, depend on `seed`.
    pub(super) async fn send(self, mut client: Client, delay: Duration, seed: u64) {
        tokio::time::sleep(delay).await;
        let member = client.member().await;
        let Ok(entity) = Fatal::named(&member, seed) else { return };
        let call = match self {
            Self::Request => entity.write(Fatal::crash, ()),
            Self::Message => entity.write(Fatal::forward, ()),
        };
        // The other faults allow any result.
        drop(until_exit(&member, call.into_future()).await);
    }
}

/// Acts as the operator for the parked messages of `sender` that are blamed for a crash. It drops the fatal one, and retries any
/// other, whose member a fault may have crashed.
///
/// Returns the error of a message that is parked for another reason. The caller repeats this until the outbox is empty.
pub(super) async fn attend_to_parked_messages(
    member: &Supervisor<()>,
    sender: &ChildId,
) -> Option<String> {
    let is_fatal = sender.as_str().starts_with(Fatal::KIND);

    for item in pending::items(member, sender).await.ok()? {
        let Some(error) = item.error else { continue };
        if !error.contains(r#""cause":"crashed""#) {
            return Some(error);
        } else if is_fatal {
            pending::drop_item(member, sender, &item.id).await.ok()?;
        } else {
            pending::retry_item(member, sender, &item.id).await.ok()?;
        }
    }
    None
}

/// The processes that have handled the fatal input.
#[derive(Debug, Clone, Default)]
pub(super) struct Victims(Arc<Mutex<BTreeSet<BootId>>>);

impl Victims {
    pub(super) fn register(&self, kinds: ChildKinds) -> Result<ChildKinds, IdError> {
        kinds.kind(Fatal::kind(self.clone()))
    }

    pub(super) fn count(&self) -> usize {
        self.lock().len()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<BootId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Fatal {
    sent: u32,
}

impl Fatal {
    async fn crash(&mut self, (): (), cx: &mut Context<Self>) -> Reply<(), String> {
        cx.shared().lock().extend(internal::boot(cx.supervisor()));
        crash_member(cx.supervisor()).await;
        Ok(())
    }

    #[expect(clippy::unused_async, reason = "every handler is async")]
    async fn forward(&mut self, (): (), cx: &mut Context<Self>) -> Reply<(), String> {
        let name = format!("receiver-{}", cx.name());
        let receiver = Self::named(cx.supervisor(), name).map_err(|it| it.to_string())?;
        cx.send(receiver.write(Self::crash, ()));
        self.sent += 1;
        Ok(())
    }
}

impl Entity for Fatal {
    const KIND: &str = "pogo-sim-fatal";
    // The kinds of the test decide whether the cluster has a quorum.
    const CONSISTENCY: Consistency = Consistency::Deployment;
    const REPEATABLE: bool = true;
    type Shared = Victims;

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("crash", Self::crash).write("forward", Self::forward)
    }
}
