//! Routes a request to the member that runs its child, and retries undelivered requests until the
//! call times out.

use std::{
    collections::BTreeMap,
    fmt,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::{runtime::Handle, sync::watch, time::Instant};

use super::{
    CallError, Replied, Unread,
    errand::{Awaited, Errand},
    here::Here,
    line::{Broken, Line},
    patience::Patience,
    wire::{Outcome, Question},
};
use crate::{
    id::{ChildId, FencingToken, MemberName},
    membership::{DownReason, MembershipError, Stream},
    node::{ChildInfo, Event, Status},
    runtime::{error::Stopped, run::Run},
    spec::limits,
};

/// Maximum number of cached child locations. The cache is cleared when it is full.
const ROUTES: usize = 10_000;
/// Upper bound on the timeout that is reported to a child.
const MOST: Duration = Duration::from_secs(24 * 60 * 60);
/// Delay before reconnecting to an unreachable member.
const AGAIN: Duration = Duration::from_millis(500);
/// How long to wait for an unknown child, which may have just been started through another member.
const NEWS: Duration = Duration::from_millis(200);
/// Initial delay between attempts while the child's status is unchanged. It doubles up to `SELDOM`.
const SOON: Duration = Duration::from_millis(1);
const SELDOM: Duration = Duration::from_millis(50);

/// A subscription to a child's status as this member sees it.
pub(in crate::runtime) type Sight = watch::Receiver<Option<ChildInfo>>;
/// A future that resolves to a new stream to another member.
pub type Way = BoxFuture<'static, Result<Stream, MembershipError>>;

/// The router's source of child locations and connections.
pub(in crate::runtime) trait Directory: fmt::Debug + Send + Sync {
    fn watch(&self, child: &ChildId) -> BoxFuture<'static, Result<Sight, Stopped>>;

    /// Starts connecting to another member. Returns `None` if no other member has that name.
    fn way(&self, member: &MemberName) -> BoxFuture<'static, Result<Option<Way>, Stopped>>;
}

/// Routes the outgoing calls of one member.
#[derive(Debug)]
pub(in crate::runtime) struct Desk {
    here: Arc<Here>,
    directory: Box<dyn Directory>,
    sights: Mutex<BTreeMap<ChildId, Sight>>,
    lines: Mutex<BTreeMap<MemberName, Arc<Slot>>>,
    patience: Patience,
    /// The runtime that performs connection I/O.
    runtime: Handle,
}

/// The connection pool's entry for one member.
#[derive(Debug, Default)]
struct Slot {
    state: Mutex<State>,
    /// True from the time the member is declared failed until its name joins again.
    has_failed: watch::Sender<bool>,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Closed,
    /// A connection attempt is in progress. All waiting calls share its result.
    Opening(watch::Receiver<Option<Opened>>),
    Open(Arc<Line>),
    /// The last attempt failed at this time. The next one waits for `AGAIN`.
    Failed(Instant, Obstacle),
}

type Opened = Result<Arc<Line>, Obstacle>;

/// The reason why a connection could not be opened.
#[derive(Debug, Clone)]
enum Obstacle {
    /// No other member has this name now.
    Nobody,
    Stopped,
    Error(MembershipError),
}

/// The progress of a call, used to choose its error if it times out.
#[derive(Debug, Default)]
struct Progress {
    /// True if the child may have read the request.
    is_handed_over: AtomicBool,
    /// The error that prevented delivery in the latest attempt.
    obstacle: Mutex<Option<CallError>>,
}

/// The reason why one delivery attempt returned no reply.
enum Miss {
    /// The child has not read the request, so it is safe to retry.
    Again,
    Over(CallError),
}

impl From<Stopped> for Miss {
    fn from(stopped: Stopped) -> Self {
        Self::Over(stopped.into())
    }
}

impl Desk {
    pub(in crate::runtime) fn new(
        here: Arc<Here>,
        directory: Box<dyn Directory>,
        patience: Patience,
        runtime: Handle,
    ) -> Self {
        let (sights, lines) = (Mutex::default(), Mutex::default());
        Self { here, directory, sights, lines, patience, runtime }
    }

    /// Tracks member failures, so that calls do not wait for a response that will never arrive.
    pub(in crate::runtime) fn observe(&self, event: &Event) {
        let (member, has_failed) = if let Event::MemberGone { member, reason } = event {
            (member, *reason != DownReason::Left)
        } else if let Event::Member(member) = event {
            (&member.id, false)
        } else {
            return;
        };
        if let Some(slot) = lock(&self.lines).get(&member.name) {
            slot.has_failed
                .send_if_modified(|old| std::mem::replace(old, has_failed) != has_failed);
        }
    }

    /// Delivers a request to a child, and waits for the reply if the request expects one.
    pub(super) async fn ask<E: Errand>(
        &self,
        id: &ChildId,
        errand: &E,
        within: Duration,
    ) -> Result<Replied<E::Reply>, CallError> {
        let progress = Progress::default();
        let ended = {
            let over = pin!(self.patience.sleep(within));
            let until = Instant::now() + within.min(MOST);
            let tries = pin!(self.try_until(id, errand, until, &progress));
            tokio::select! {
                biased;
                ended = tries => Some(ended),
                () = over => None,
            }
            // Dropping the unfinished attempt here withdraws its request.
        };
        ended.unwrap_or_else(|| Err(progress.over(id, within)))
    }

    async fn try_until<E: Errand>(
        &self,
        id: &ChildId,
        errand: &E,
        until: Instant,
        progress: &Progress,
    ) -> Result<Replied<E::Reply>, CallError> {
        let mut pause = SOON;
        let mut sight: Option<Sight> = None;
        let mut absent_since = None;
        loop {
            // Mark the status as seen first, so that a change during the attempt triggers an
            // immediate retry.
            if let Some(sight) = &mut sight {
                sight.mark_unchanged();
                drop(lock(&progress.obstacle).take());
            }
            let tried = match self.here.run(id) {
                Some(run) => self.ask_here(&run, errand, until, progress).await,
                None => self.ask_there(id, errand, until, progress).await,
            };
            match tried {
                Ok(replied) => return Ok(replied),
                Err(Miss::Over(CallError::NotFound { .. }))
                    if absent_since.get_or_insert_with(Instant::now).elapsed() < NEWS => {}
                Err(Miss::Over(error)) => return Err(error),
                Err(Miss::Again) => {}
            }
            match &mut sight {
                None => sight = Some(self.sight(id).await?),
                Some(sight) => tokio::select! {
                    // The channel closes only when the supervisor stops.
                    changed = sight.changed() => changed.map_err(|_closed| Stopped)?,
                    () = self.patience.sleep(pause) => pause = (pause * 2).min(SELDOM),
                },
            }
        }
    }

    /// Makes one attempt to call a child that runs on this member.
    async fn ask_here<E: Errand>(
        &self,
        run: &Arc<Run>,
        errand: &E,
        until: Instant,
        progress: &Progress,
    ) -> Result<Replied<E::Reply>, Miss> {
        let id = &run.start.child;
        if E::KIND.is_some_and(|kind| run.start.spec.kind.as_str() != kind) {
            return Err(unread::<E>(id, Unread::OtherKind));
        }
        let given = errand.put(&run.mailbox, until).map_err(|why| unread::<E>(id, why))?;
        progress.is_handed_over.store(true, Ordering::Relaxed);
        let mut open = Open { run, letter: given.letter, progress, is_over: false };
        let heard = match given.answer {
            Awaited::Value(answer) => answer.await.map_err(|_dropped| Miss::lost(id)),
            Awaited::Json(answer) => {
                let answer = answer.await.map_err(|_dropped| Miss::lost(id));
                answer.and_then(|answer| settle::<E>(id, answer)).map(Ok)
            }
            Awaited::Nothing(reply) => Ok(Ok(Replied { reply, token: None })),
        };
        open.is_over = true;
        let replied = heard.and_then(|heard| heard.map_err(|why| unread::<E>(id, why)));
        if matches!(replied, Err(Miss::Again)) {
            progress.is_handed_over.store(false, Ordering::Relaxed);
        }
        replied
    }

    /// Makes one attempt to call the child on the member that runs it according to the local view.
    async fn ask_there<E: Errand>(
        &self,
        id: &ChildId,
        errand: &E,
        until: Instant,
        progress: &Progress,
    ) -> Result<Replied<E::Reply>, Miss> {
        let sight = self.sight(id).await?;
        let member = holder::<E>(id, sight.borrow().as_ref())?;
        let slot = Arc::clone(lock(&self.lines).entry(member.clone()).or_default());
        let failure = Failure(slot.has_failed.subscribe());
        let line = tokio::select! {
            biased;
            line = self.line(id, &slot, &member, progress) => line?.ok_or(Miss::Again)?,
            // Connecting to a member that has left can take longer than the caller waits.
            () = runs_elsewhere(sight.clone(), &member) => return Err(Miss::Again),
        };
        let request = errand.to_json().map_err(|error| illegible(id, &error))?;
        if request.len() > limits::CALL_BYTES {
            let (len, max) = (request.len(), limits::CALL_BYTES);
            return Err(Miss::Over(CallError::TooLarge { len, max }));
        }
        let left = until.saturating_duration_since(Instant::now()).as_millis();
        let question = |number| Question::Call {
            number,
            within_ms: u64::try_from(left).unwrap_or(u64::MAX),
            child: id.clone(),
            kind: E::KIND.unwrap_or_default().to_owned(),
            replies: E::REPLIES,
        };
        progress.is_handed_over.store(true, Ordering::Relaxed);
        // A move alone is no reason to give up. News of the move can overtake the response, and only the
        // response says whether the old instance read the request.
        let failed_over = async {
            failure.wait().await;
            runs_elsewhere(sight.clone(), &member).await;
        };
        let answer = tokio::select! {
            biased;
            answer = line.ask(question, &request) => answer,
            () = failed_over => Err(Broken::After),
        };
        let answer = match answer {
            Ok(answer) => answer,
            Err(Broken::After) => return Err(Miss::lost(id)),
            Err(before) => {
                progress.is_handed_over.store(false, Ordering::Relaxed);
                let busy = Miss::Over(CallError::Busy { id: id.clone() });
                return Err(if before == Broken::Full { busy } else { Miss::Again });
            }
        };
        if matches!(answer.0, Outcome::Unread(_)) {
            progress.is_handed_over.store(false, Ordering::Relaxed);
        }
        let replied = settle::<E>(id, answer)?;
        // After a failover the successor may lack the state that this reply is based on.
        let is_replaced = failure.has_occurred()
            && (self.here.run(id).is_some() || is_elsewhere(sight.borrow().as_ref(), &member));
        if is_replaced { Err(Miss::lost(id)) } else { Ok(replied) }
    }

    /// Returns a cached subscription to the child's status, creating it if necessary.
    async fn sight(&self, id: &ChildId) -> Result<Sight, Stopped> {
        if let Some(sight) = lock(&self.sights).get(id) {
            return Ok(sight.clone());
        }
        let sight = self.directory.watch(id).await?;
        let mut sights = lock(&self.sights);
        if sights.len() >= ROUTES {
            sights.clear();
        }
        sights.insert(id.clone(), sight.clone());
        Ok(sight)
    }

    /// Returns an established connection to `member`, opening one if necessary. Returns `None`
    /// after a temporary failure.
    async fn line(
        &self,
        id: &ChildId,
        slot: &Arc<Slot>,
        member: &MemberName,
        progress: &Progress,
    ) -> Result<Option<Arc<Line>>, Miss> {
        let opened = match self.open(slot, member) {
            Ok(opened) => opened,
            Err(mut opening) => match opening.wait_for(Option::is_some).await {
                Ok(opened) => opened.clone().unwrap_or(Err(Obstacle::Nobody)),
                Err(_closed) => Err(Obstacle::Nobody),
            },
        };
        let error = match opened {
            Ok(line) => return Ok(line.established().await.then_some(line)),
            Err(Obstacle::Nobody) => return Ok(None),
            Err(Obstacle::Stopped) => return Err(Stopped.into()),
            Err(Obstacle::Error(error)) => error,
        };
        let (id, member, reason) = (id.clone(), member.clone(), error.to_string());
        let no_way = CallError::NoWay { id, member, reason };
        if !error.is_retryable() {
            return Err(Miss::Over(no_way));
        }
        *lock(&progress.obstacle) = Some(no_way);
        Ok(None)
    }

    /// Returns the result of the last connection attempt, or a receiver for the attempt in
    /// progress.
    ///
    /// A separate task connects, so that the attempt survives a caller that times out or whose
    /// runtime shuts down.
    fn open(
        &self,
        slot: &Arc<Slot>,
        member: &MemberName,
    ) -> Result<Opened, watch::Receiver<Option<Opened>>> {
        let mut state = lock(&slot.state);
        match &*state {
            State::Open(line) if !line.is_over() => return Ok(Ok(Arc::clone(line))),
            State::Failed(at, why) if at.elapsed() < AGAIN => return Ok(Err(why.clone())),
            State::Opening(opening) if opening.has_changed().is_ok() => {
                return Err(opening.clone());
            }
            State::Closed | State::Open(_) | State::Failed(..) | State::Opening(_) => {}
        }
        let (tell, opening) = watch::channel(None);
        *state = State::Opening(opening.clone());
        drop(state);
        // Remove unused entries, such as those of members that have left.
        lock(&self.lines).retain(|_, slot| Arc::strong_count(slot) > 1 || slot.is_open());
        let (slot, runtime) = (Arc::clone(slot), self.runtime.clone());
        let way = self.directory.way(member);
        self.runtime.spawn(async move {
            let opened = match way.await {
                Err(Stopped) => Err(Obstacle::Stopped),
                Ok(None) => Err(Obstacle::Nobody),
                Ok(Some(way)) => way.await.map_err(Obstacle::Error),
            };
            let opened = opened.map(|stream| Arc::new(Line::new(stream, &runtime)));
            *lock(&slot.state) = match &opened {
                Ok(line) => State::Open(Arc::clone(line)),
                Err(Obstacle::Nobody) => State::Closed,
                Err(why) => State::Failed(Instant::now(), why.clone()),
            };
            tell.send_replace(Some(opened));
        });
        Err(opening)
    }
}

impl Slot {
    fn is_open(&self) -> bool {
        matches!(&*lock(&self.state), State::Open(line) if !line.is_over())
    }
}

/// Detects whether the target member is declared failed at any time during one attempt.
struct Failure(watch::Receiver<bool>);

impl Failure {
    fn has_occurred(&self) -> bool {
        let has_failed = self.0.borrow();
        *has_failed || has_failed.has_changed()
    }

    async fn wait(&self) {
        if !self.has_occurred() {
            // The attempt holds the sender, so the channel cannot close.
            let _changed = self.0.clone().changed().await;
        }
    }
}

/// Returns the member to send a request to, given the child's status in the local view.
fn holder<E: Errand>(id: &ChildId, child: Option<&ChildInfo>) -> Result<MemberName, Miss> {
    let child = child.ok_or_else(|| Miss::Over(CallError::NotFound { id: id.clone() }))?;
    if E::KIND.is_some_and(|kind| child.kind.as_str() != kind) {
        return Err(unread::<E>(id, Unread::OtherKind));
    }
    // A child that waits for a restart has no run that could read the request.
    let awaits_restart =
        matches!(child.status, Status::Backoff { .. } | Status::Quarantined { .. });
    child.member.clone().filter(|_| !awaits_restart).ok_or(Miss::Again)
}

/// Returns true if the child is listed on a member other than `member`.
fn is_elsewhere(child: Option<&ChildInfo>, member: &MemberName) -> bool {
    let owner = child.and_then(|child| child.member.as_ref());
    owner.is_some_and(|owner| owner != member)
}

/// Waits until the child is listed on a member other than `member`.
async fn runs_elsewhere(mut sight: Sight, member: &MemberName) {
    if sight.wait_for(|child| is_elsewhere(child.as_ref(), member)).await.is_err() {
        // The supervisor has stopped, so the status will not change again.
        std::future::pending::<()>().await;
    }
}

impl Progress {
    /// Returns the error for a call that has timed out.
    fn over(self, id: &ChildId, within: Duration) -> CallError {
        let may_have_run = self.is_handed_over.into_inner();
        let obstacle = self.obstacle.into_inner().unwrap_or_else(PoisonError::into_inner);
        let timeout = || CallError::Timeout { id: id.clone(), within, may_have_run };
        obstacle.filter(|_| !may_have_run).unwrap_or_else(timeout)
    }
}

impl Miss {
    fn lost(id: &ChildId) -> Self {
        Self::Over(CallError::Lost { id: id.clone() })
    }
}

/// Converts a response with a JSON body into a typed reply or an error.
fn settle<E: Errand>(
    id: &ChildId,
    (outcome, body): (Outcome, Bytes),
) -> Result<Replied<E::Reply>, Miss> {
    let reply = |reason: String| Miss::Over(CallError::Reply { id: id.clone(), reason });
    let token = match outcome {
        Outcome::Replied { token } => token.map(FencingToken::new),
        Outcome::Taken => None,
        Outcome::Unread(why) => return Err(unread::<E>(id, why)),
        Outcome::Lost => return Err(Miss::lost(id)),
        Outcome::Unsaid(why) => return Err(reply(why)),
    };
    let read = E::read(&body).map_err(|error| reply(error.to_string()))?;
    Ok(Replied { reply: read, token })
}

fn unread<E: Errand>(id: &ChildId, why: Unread) -> Miss {
    let id = id.clone();
    Miss::Over(match why {
        Unread::NotHere | Unread::Expired => return Miss::Again,
        Unread::OtherKind => CallError::OtherKind { id, kind: E::KIND.unwrap_or_default() },
        Unread::Busy => CallError::Busy { id },
        Unread::Illegible(reason) => CallError::Illegible { id, reason },
    })
}

fn illegible(id: &ChildId, error: &serde_json::Error) -> Miss {
    Miss::Over(CallError::Illegible { id: id.clone(), reason: error.to_string() })
}

/// A guard that withdraws a request from the mailbox if its call is cancelled.
struct Open<'a> {
    run: &'a Run,
    letter: u64,
    progress: &'a Progress,
    is_over: bool,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        if !self.is_over && self.run.mailbox.withdraw(self.letter) {
            self.progress.is_handed_over.store(false, Ordering::Relaxed);
        }
    }
}

/// Locks the state and ignores poisoning, because no update can be left half done.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
