//! Replaces a child's state while no instance of it can write, and retains the old state as a fork (R41).

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use bytes::Bytes;
use pogo_core::{
    id::{ChildId, Kind},
    membership::{Expect, Put},
    node::{
        Reply, Request, RequestError,
        features::snapshot::{FoundStates, HOLD_TIME, NewState, Obstacle, Source, Subject},
    },
    spec::limits::STATE_BYTES,
    time::{Clock, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::state::{
    ATTEMPTS, ChildStateError, put_in_order, read_states, refused, shard_once_synced,
};
use crate::{
    handle::{
        access::{Access, RETRY_INTERVAL, STEP_TIMEOUT},
        supervisor::Supervisor,
    },
    operations::rows::states::replace_row,
};

/// How often a replacement checks whether the child has stopped. Calls to the child wait meanwhile.
const STOP_INTERVAL: Duration = Duration::from_millis(10);
/// How long before the expiry of its hold a replacement must have sent the new state.
const WRITE_MARGIN: Duration = Duration::from_secs(10);
/// How long a replacement on a store waits for an unresponsive member that reports no instance. Calls to the child wait meanwhile.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of [`Supervisor::set_state`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReplacedState {
    /// The child's id.
    pub id: ChildId,
    /// The name of the fork that retains the old state, or `None` if the child had no state.
    pub fork: Option<String>,
    /// Whether the child stays paused, because a client has paused it before or during the replacement.
    pub is_paused: bool,
}

/// The latest pause that a replacement has requested.
struct Hold {
    clock: Arc<dyn Clock>,
    /// Its number and the time of its request.
    requested: Option<(NonZeroU32, Timestamp)>,
}

impl Hold {
    fn owns(&self, subject: &Subject) -> bool {
        self.requested.is_some_and(|(number, _)| subject.held_by == Some(number))
    }

    /// Returns whether the child is paused, and not for another replacement.
    fn covers(&self, subject: &Subject) -> bool {
        self.owns(subject) || (subject.is_paused_by_client && subject.held_by.is_none())
    }

    fn is_expiring(&self) -> bool {
        let now = self.clock.now().mono;
        self.requested.is_some_and(|(_, at)| now.since(at) + WRITE_MARGIN > HOLD_TIME)
    }

    /// Returns the reason to wait for another replacement.
    fn why_taken(&self, subject: &Subject) -> Option<String> {
        (subject.held_by.is_some() && !self.owns(subject)).then(|| {
            format!("another replacement has paused it, for at most {HOLD_TIME:?}; try again")
        })
    }

    /// Returns why the child has not stopped yet. If the pause has ended, there is nothing to wait for.
    fn why_running(&self, subject: &Subject) -> Option<String> {
        let holder = subject.holder.as_ref().filter(|_| self.covers(subject))?;
        Some(format!(
            "it has not stopped on {holder}; pause it, and try again once it is listed as paused"
        ))
    }
}

pub(in crate::operations) fn incomplete(
    id: &ChildId,
    reason: impl Into<String>,
) -> ChildStateError {
    ChildStateError::Incomplete { id: id.clone(), reason: reason.into() }
}

/// # Replace stored state
impl<B> Supervisor<B> {
    /// Replaces a child's state, and retains the old one as a fork. [Choosing](Self::choose_state) that fork undoes it.
    ///
    /// This pauses the child, waits until its instance has stopped, writes the state and resumes the child. Calls and other
    /// replacements wait meanwhile. If this member fails, the pause expires after 45 s. A client's own pause stays. A sharded
    /// entity needs no pause: one write fences its run and replaces its state.
    ///
    /// The fork has every write that was acknowledged earlier. Once this method has succeeded, no instance can acknowledge a
    /// write on top of the old state. The alarm stays as it is. For an entity, `state` is a value of its own type, and its
    /// keys, tickets and messages stay too. This member must then have registered the entity's kind.
    ///
    /// # Errors
    /// Returns [`ChildStateError::Refused`] and leaves the state unchanged in these cases:
    ///
    /// * The state exceeds 1 MiB as JSON, or this member has the child's kind and cannot decode the state as its type.
    /// * The child is an entity, and its keys and messages cannot be decoded.
    /// * The child is temporary, or has not stopped within 30 s.
    /// * On gossip or libp2p, a failed member may still run the child.
    ///
    /// After [`ChildStateError::Incomplete`] or [`ChildStateError::Stopped`], the state may have been replaced.
    ///
    /// # Cancel safety
    /// If the future is dropped, the state may or may not be replaced, and the child may stay paused for 45 s.
    #[doc(alias("replace_state", "overwrite"))]
    pub async fn set_state<S: Serialize + Sync + ?Sized>(
        &self,
        id: &ChildId,
        state: &S,
    ) -> Result<ReplacedState, ChildStateError> {
        let json = serde_json::to_vec(state).map_err(|error| {
            refused(id, format!("the state cannot be written as JSON: {error}"))
        })?;
        set_raw_state(self, id, json.into()).await
    }
}

pub(super) async fn replace_state(
    member: &Access,
    id: &ChildId,
    source: &Source,
) -> Result<ReplacedState, ChildStateError> {
    check_replacement(member, id, source).await?;

    let mut hold = Hold { clock: member.clock(), requested: None };
    let result = replace_while_paused(member, id, source, &mut hold).await;
    // The hold is released after a failure too, so that the child does not stay paused until it expires.
    release(member, id, &hold).await;

    let fork = result?;
    let is_paused = read_subject(member, id).await.is_ok_and(|subject| subject.is_paused_by_client);
    Ok(ReplacedState { id: id.clone(), fork, is_paused })
}

/// Makes every check that is possible without disturbing the child.
pub(super) async fn check_replacement(
    member: &Access,
    id: &ChildId,
    source: &Source,
) -> Result<(), ChildStateError> {
    let found = read_states(member, id, None).await?;
    let subject = await_subject(member, id, |_| None).await?;
    plan_replacement(member, id, &found, &subject, source).map(drop)
}

/// Returns the name of the fork that retains the old state, if there was one.
async fn replace_while_paused(
    member: &Access,
    id: &ChildId,
    source: &Source,
    hold: &mut Hold,
) -> Result<Option<String>, ChildStateError> {
    for _ in 0..ATTEMPTS {
        acquire(member, id, hold).await?;
        let stopped = await_subject(member, id, |subject| hold.why_running(subject)).await?;

        // Every live member responds after it has received the pause. One that has just begun a start, or a replacement
        // of its own, has sent that record by then. On gossip, the read of the state is that round trip.
        let has_echoes = stopped.has_central_store && await_barrier(member, &stopped.kind).await?;
        if stopped.every_member.is_some() {
            read_states(member, id, stopped.every_member).await?;
        }

        let found = read_states(member, id, stopped.quorum).await?;
        let subject = read_subject(member, id).await?;
        if !hold.owns(&subject) || subject.obstacle.is_some() || subject.holder.is_some() {
            continue;
        }

        let puts = plan_replacement(member, id, &found, &subject, source)?;
        if store_replacement(member, id, puts, &subject, hold).await? {
            if has_echoes {
                // A member that read the new state before its feed had the fork would report its own copy as lost.
                await_barrier(member, &subject.kind).await?;
            }
            return Ok(found.name_of_current());
        }
    }

    Err(refused(id, "it keeps being resumed, or an instance keeps writing; try again"))
}

/// Waits until the peers that run `kind` have received this member's writes to the store, and their reports have arrived.
///
/// Returns `false` after a timeout. The caller may continue then, because compare-and-set fences an instance that it misses.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
async fn await_barrier(member: &Access, kind: &Kind) -> Result<bool, ChildStateError> {
    let reply = member.request(Request::Barrier(kind.clone())).await;
    if !matches!(reply, Ok(Reply::Member(Ok(())))) {
        return Ok(false);
    }
    let clock = member.clock();

    let deadline = clock.now().mono + BARRIER_TIMEOUT;
    while clock.now().mono < deadline {
        if member.read(move |node| node.has_all_echoes()).await? {
            return Ok(true);
        }
        member.sleep(STOP_INTERVAL).await?;
    }
    Ok(false)
}

/// Waits for any other replacement, and then holds the child.
async fn acquire(member: &Access, id: &ChildId, hold: &mut Hold) -> Result<(), ChildStateError> {
    let subject = await_subject(member, id, |subject| hold.why_taken(subject)).await?;
    if hold.owns(&subject) {
        return Ok(());
    }

    let count = member.next_number();
    let number = member.read(move |node| node.hold_number(count)).await?;

    // A pause with an unknown outcome is released too.
    hold.requested = Some((number, hold.clock.now().mono));
    let result = request_transition(member, Request::Hold(id.clone(), number)).await;
    result.map_err(|error| refused(id, format!("it cannot be paused: {error}")))
}

/// Ends the pause if it belongs to this replacement. If that keeps failing, the pause expires.
async fn release(member: &Access, id: &ChildId, hold: &Hold) {
    let Some((number, _)) = hold.requested else { return };
    while let Err(error) = request_transition(member, Request::Release(id.clone(), number)).await {
        let may_retry = (error.is_retryable() || error.may_have_applied()) && !hold.is_expiring();
        if !may_retry || member.sleep(RETRY_INTERVAL).await.is_err() {
            return;
        }
    }
}

async fn request_transition(member: &Access, request: Request) -> Result<(), RequestError> {
    let Reply::Exists(Err(error)) = member.request(request).await? else {
        return Ok(());
    };
    Err(error)
}

/// Returns `false` if the state has changed since it was read.
async fn store_replacement(
    member: &Access,
    id: &ChildId,
    puts: Vec<Put>,
    subject: &Subject,
    hold: &Hold,
) -> Result<bool, ChildStateError> {
    let failed = |error| incomplete(id, reason_of(error));
    for put in puts {
        // Only the new state is conditional. Without a store, nothing but the pause keeps a new instance from writing first.
        if put.expect != Expect::Newer && hold.is_expiring() {
            return Err(refused(id, "its pause is about to expire; pause it and try again"));
        }
        if !put_in_order(member, vec![put], subject.quorum).await.map_err(failed)? {
            return Ok(false);
        }
    }

    if !subject.has_central_store {
        // A member that responds has the new entry, so its own replica refuses any write on top of the old one.
        read_states(member, id, subject.every_member).await.map_err(failed)?;
        if !hold.covers(&await_subject(member, id, |_| None).await.map_err(failed)?) {
            return Err(incomplete(id, "it was resumed before every member had the new state"));
        }
    }
    Ok(true)
}

async fn read_subject(member: &Access, id: &ChildId) -> Result<Subject, ChildStateError> {
    let child = id.clone();
    let subject = member.read(move |node| node.subject(&child)).await?;
    subject.ok_or_else(|| ChildStateError::NotFound { id: id.clone() })
}

/// Waits until no unreachable member may run the child, and `why_wait` returns no reason either.
async fn await_subject(
    member: &Access,
    id: &ChildId,
    why_wait: impl Fn(&Subject) -> Option<String> + Send,
) -> Result<Subject, ChildStateError> {
    let clock = member.clock();
    let began = clock.now().mono;

    loop {
        let subject = read_subject(member, id).await?;
        let reason = match &subject.obstacle {
            Some(Obstacle::Permanent(reason)) => return Err(refused(id, reason)),
            Some(Obstacle::Transient(reason)) => Some(reason.clone()),
            None => why_wait(&subject),
        };
        let Some(reason) = reason else { return Ok(subject) };

        let waited = clock.now().mono.since(began);
        if waited >= STEP_TIMEOUT {
            return Err(refused(id, format!("timed out after {STEP_TIMEOUT:?}: {reason}")));
        }

        let interval = (waited / 4).clamp(STOP_INTERVAL, RETRY_INTERVAL);
        member.sleep(interval).await?;
    }
}

fn plan_replacement(
    member: &Access,
    id: &ChildId,
    found: &FoundStates,
    subject: &Subject,
    source: &Source,
) -> Result<Vec<Put>, ChildStateError> {
    let kind = &subject.kind;
    let is_entity =
        subject.is_entity || (member.kinds().code(kind).is_none() && found.is_of_entity());
    let adapt =
        |current: Option<Bytes>, new| adapt_state(member, kind, is_entity, current.as_deref(), new);
    found
        .replace(source, is_entity, member.clock().now().wall, adapt)
        .map_err(|reason| refused(id, reason))
}

/// Returns the state to store in place of `current`, or the reason why `new` is not acceptable.
pub(in crate::operations) fn adapt_state(
    member: &Access,
    kind: &Kind,
    is_entity: bool,
    current: Option<&[u8]>,
    new: NewState,
) -> Result<Bytes, String> {
    let code = member.kinds().code(kind);
    let settings = code.as_ref().and_then(|code| code.entity_settings());
    let (edit, mut state) = match new {
        NewState::Given(state) => (settings.and_then(|settings| settings.set_state), state),
        NewState::Stored(state) => (settings.and_then(|settings| settings.restore_state), state),
    };

    if let Some(edit) = edit {
        state = edit(current, &state)?.into();
    } else if is_entity {
        return Err(format!(
            "this member does not run the kind {kind:?}: send the request to a member that does"
        ));
    } else if let Some(Err(error)) = code.map(|code| code.check_state(&state)) {
        return Err(format!("the kind {kind:?} cannot decode the new state: {error}"));
    }

    let limit = member.capabilities().map_or(STATE_BYTES, |backend| backend.max_value_bytes);
    let limit = limit.min(STATE_BYTES);
    match state.len() {
        len if len > limit => {
            Err(format!("the state has {len} bytes, at most {limit} are allowed"))
        }
        _ => Ok(state),
    }
}

/// Returns the cause of an error, without any claim that the state is unchanged.
fn reason_of(error: ChildStateError) -> String {
    if let ChildStateError::Refused { reason, .. } = error { reason } else { error.to_string() }
}

/// Like [`set_state`](Supervisor::set_state), for the children of a custom driver, whose state need not be JSON.
///
/// # Errors
/// As for `set_state`.
pub async fn set_raw_state<B>(
    member: &Supervisor<B>,
    id: &ChildId,
    state: Bytes,
) -> Result<ReplacedState, ChildStateError> {
    let member = &member.access();
    match shard_once_synced(member, id).await? {
        Some(shard) => {
            Box::pin(replace_row(member, id, &shard, NewState::Given(state), false)).await
        }
        None => replace_state(member, id, &Source::Given(state)).await,
    }
}
