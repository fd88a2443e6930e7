//! What a running child is handed: who it is, and its line to the supervisor.

use std::{any::TypeId, fmt, future::Future, marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::mpsc::WeakUnboundedSender;

use super::{
    calls::{Callable, ReplyTo},
    error::Stopped,
    fence::Fence,
    run::Run,
    supervisor::ask_who,
};
use crate::{
    id::{ChildId, FencingToken, MemberName, RunId},
    node::{MemberView, StopReason},
    spec::{ChildSpec, Finding, FindingError, limits},
};

/// State that was handed over cannot be read as this kind's state.
///
/// The state is kept for the next attempt until one is ready, so a fixed release can still read it.
#[derive(Debug, thiserror::Error)]
#[error("inherited state of {len} bytes does not fit this kind")]
pub struct StateError {
    len: usize,
    source: serde_json::Error,
}

/// State that cannot be handed over. Nothing was changed: what was handed over before stands.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HandOverError {
    /// It is above [`limits::STATE_BYTES`].
    #[error("state has {len} bytes as JSON, at most {max} are allowed")]
    TooLarge {
        /// Its length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// It has no JSON form.
    #[error("state cannot be written as JSON")]
    NotJson(#[from] serde_json::Error),
}

/// State that the cluster does not keep. What it kept before stands.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeepError {
    /// It cannot be handed over either.
    #[error(transparent)]
    State(#[from] HandOverError),
    /// The backend does not take it.
    #[error("the backend does not take the state: {reason}")]
    Refused {
        /// In its words.
        reason: String,
    },
}

/// A run's view of itself and its line to the supervisor; a cheap clone.
///
/// `S` is the state that the kind hands over; a `()` state is never handed over.
pub struct ChildContext<S = ()> {
    run: Arc<Run>,
    state: PhantomData<fn(S) -> S>,
}

impl<S> ChildContext<S> {
    pub(super) const fn new(run: Arc<Run>) -> Self {
        Self { run, state: PhantomData }
    }

    /// The child's id.
    pub fn id(&self) -> &ChildId {
        &self.run.start.child
    }

    /// What it was started with.
    pub fn spec(&self) -> &ChildSpec {
        &self.run.start.spec
    }

    /// The member that runs it.
    pub fn member(&self) -> &MemberName {
        &self.run.member
    }

    /// The member that runs it, as it tells the others: also the address that it gives them, where
    /// the backend has one, and its labels.
    ///
    /// # Errors
    /// [`Stopped`], also in a simulated cluster, whose members are no supervisors.
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing.
    pub async fn member_view(&self) -> Result<MemberView, Stopped> {
        let commands = self.run.commands.as_ref().and_then(WeakUnboundedSender::upgrade);
        let asked = ask_who(&commands.ok_or(Stopped)?);
        asked.await
    }

    /// Which run of its member it is; events name it, too.
    pub fn run(&self) -> RunId {
        self.run.start.run
    }

    /// 1 for the first start of this spec on this member, then counting up.
    pub fn attempt(&self) -> u32 {
        self.run.start.attempt
    }

    /// Tells the cluster that the child runs; what it inherited is dropped.
    pub fn ready(&self) {
        self.run.ready(None);
    }

    /// Like [`ready`](Self::ready), and tells where the child can be reached. A later call changes
    /// the address; one above [`limits::ENDPOINT_BYTES`] (2 KiB) is left out, which an event tells.
    pub fn ready_at(&self, url: impl Into<String>) {
        self.run.ready(Some(url.into()));
    }

    /// Tells what the child does or has found, in place of what it told before: any JSON of up to
    /// [`limits::FINDING_BYTES`] (1 KiB) and [`limits::FINDING_DEPTH`], which every member then shows with the child
    /// ([`ChildInfo::finding`]). It travels to all of them, so tell changes, not every measurement.
    ///
    /// # Errors
    /// [`FindingError`]; what was told before stands.
    ///
    /// [`ChildInfo::finding`]: crate::node::ChildInfo::finding
    pub fn tell(&self, finding: &impl Serialize) -> Result<(), FindingError> {
        self.run.found(Finding::new(finding)?);
        Ok(())
    }

    /// Resolves when the child is told to stop, with the reason; at once where it has been told.
    ///
    /// # Cancel safety
    /// May be dropped and called again any number of times.
    pub async fn stopping(&self) -> StopReason {
        self.run.until(|control| control.stop.clone()).await
    }

    /// Makes the coming end of this run final for the whole cluster, however it ends and whatever
    /// the restart setting says.
    pub fn finished(&self) {
        self.run.control().finished = true;
    }

    /// The fencing token of a strict child: what it writes to must refuse lower ones.
    pub fn token(&self) -> Option<FencingToken> {
        self.run.start.token
    }

    /// How long a strict child may go on without another renewal of its member's lease; `None` for
    /// others. It is dropped, and not polled, once that is zero: what takes longer than this
    /// between two awaits is for the token to guard.
    pub fn valid_for(&self) -> Option<Duration> {
        self.run.fence.as_ref().map(Fence::valid_for)
    }

    /// The next request of somebody who [calls](super::Supervisor::call) this child, and the way back
    /// to them. Requests wait in their order until the child reads them; those of callers who wait for a
    /// reply go to its next run where this one does not read them before its end.
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing.
    pub async fn called<C: Callable<State = S>>(&self) -> (C::Request, ReplyTo<C::Reply>) {
        self.run.mailbox.next::<C>(&self.run).await
    }

    /// Ties a task to this run: it is aborted when the run ends, and the run counts as ended only
    /// when the task is gone. After the end of the run nothing is started.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.run.spawn(task);
    }
}

impl<S: Serialize + DeserializeOwned + 'static> ChildContext<S> {
    /// The state that a former instance handed over; every attempt sees it until the first that is
    /// ready.
    ///
    /// # Errors
    /// [`StateError`] where it is not an `S`, or is one that JSON does not bring back: with a NaN, or nested more than
    /// 127 deep. Nothing is changed.
    pub fn inherited(&self) -> Result<Option<S>, StateError> {
        self.run.start.inherited.as_ref().map(decode).transpose()
    }

    /// The state of another instance that this one outlived, as they come.
    ///
    /// # Errors
    /// [`StateError`] where it is not an `S`; that state is gone.
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing.
    pub async fn absorbed(&self) -> Result<S, StateError> {
        let state = self.run.until(|control| control.states().absorbed.pop_front()).await;
        decode(&state)
    }

    /// Leaves state for the next instance; the last call before the end counts.
    ///
    /// # Errors
    /// [`HandOverError`]; what was handed over before stands. It is no failure of the child where
    /// a stop was asked for.
    pub fn hand_over(&self, state: &S) -> Result<(), HandOverError> {
        if let Some(state) = encode(state)? {
            self.run.control().states().handed_over = Some(state);
        }
        Ok(())
    }

    /// Leaves state with the cluster while the child goes on, in place of what it left before. Every
    /// later start [inherits](Self::inherited) what was kept or handed over last, also one after its
    /// member has died. Resolves once the cluster has it as it has an accepted child, which takes a
    /// round trip; while the backend is away it waits.
    ///
    /// Where a divided cluster runs the child twice, the state that was kept last counts.
    ///
    /// # Errors
    /// [`KeepError`]; what was kept before stands.
    ///
    /// # Cancel safety
    /// Dropping the future does not take the state back: it may be kept or not.
    pub async fn keep(&self, state: &S) -> Result<(), KeepError> {
        let Some(state) = encode(state)? else { return Ok(()) };
        let number = self.run.keep(state);
        let outcome = self.run.until(|control| control.states().keeping.outcome(number)).await;
        outcome.map_err(|reason| KeepError::Refused { reason })
    }
}

/// The bytes of a state; `None` where there is nothing to hand over.
fn encode<S: Serialize + 'static>(state: &S) -> Result<Option<Bytes>, HandOverError> {
    if TypeId::of::<S>() == TypeId::of::<()>() {
        return Ok(None);
    }
    let state = serde_json::to_vec(state)?;
    if state.len() > limits::STATE_BYTES {
        return Err(HandOverError::TooLarge { len: state.len(), max: limits::STATE_BYTES });
    }
    Ok(Some(state.into()))
}

fn decode<S: DeserializeOwned>(state: &Bytes) -> Result<S, StateError> {
    serde_json::from_slice(state).map_err(|source| StateError { len: state.len(), source })
}

impl<S> Clone for ChildContext<S> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.run))
    }
}

impl<S> fmt::Debug for ChildContext<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChildContext")
            .field("id", self.id())
            .field("member", self.member())
            .field("attempt", &self.attempt())
            .finish_non_exhaustive()
    }
}
