//! The clients and the operator of a fault test. They use only the public methods of a supervisor.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use pogo_core::{
    id::{ChildId, MemberName},
    membership::MemberStatus,
    node::ChildInfo,
};
use pogo_entity::pending::{self, ItemKind};
use pogo_runtime::{
    ChildState, ChildStateError, ClusterSnapshot, RestoreOptions, StateChoice, StateVersion,
    Supervisor,
    internal::{self, sharding},
};
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    Contents, Model, Workload, WriteResult,
    checker::{History, Outcome, Read, Rejection, Write},
};
use crate::{
    keyed_random::Draws,
    world::{Net, Sets},
};

const EXITED: &str = "the member has exited";
const ATTEMPTS: usize = 4;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The mean time between the requests of a client that stays with one member.
const LOCAL_INTERVAL: Duration = Duration::from_secs(4);
/// The mean time after which an operator looks for another message to cancel.
const CANCEL_INTERVAL: Duration = Duration::from_secs(1);
/// The children that clients delete.
pub(super) const DELETED: [char; 2] = ['y', 'z'];

/// One child that clients use.
pub(super) struct Target {
    pub(super) id: ChildId,
    pub(super) name: String,
    pub(super) workload: Arc<dyn Workload>,
    pub(super) model: Model,
    pub(super) history: Mutex<History>,
}

impl Target {
    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the percentage of changes that have a key.
    fn keyed_percent(&self) -> u64 {
        match self.name.as_str() {
            _ if !self.model.is_entity() => 100,
            "a" => 100,
            // The child of a deleted entity finishes only if it has no keys.
            "z" => 0,
            _ => 50,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Write,
    Delete,
}

impl Change {
    const fn records(self, history: &mut History) -> &mut BTreeMap<u32, Write> {
        match self {
            Self::Write => &mut history.writes,
            Self::Delete => &mut history.deletes,
        }
    }
}

/// A program outside the cluster that sends each request through a random member.
pub(super) struct Client {
    pub(super) net: Net,
    pub(super) began: Instant,
    /// The last random number, from which the next one follows.
    pub(super) random: u64,
    /// Whether an idempotency key can expire between two attempts.
    pub(super) may_outlive_keys: bool,
    /// The member for the next attempt, in place of a random one.
    pub(super) next_member: Option<(MemberName, Supervisor<()>)>,
}

impl Client {
    fn below(&mut self, bound: u64) -> u64 {
        self.random = Draws::new(self.random).bits("client", "", 0);
        self.random % bound.max(1)
    }

    /// Waits for a random time, which is sometimes long enough for a child to become idle.
    async fn think(&mut self, mean: Duration) {
        self.below(1);
        sleep(Draws::new(self.random).exponential("think", "", 0, mean)).await;
    }

    pub(super) async fn member(&mut self) -> Supervisor<()> {
        self.named_member().await.1
    }

    async fn named_member(&mut self) -> (MemberName, Supervisor<()>) {
        loop {
            let random = self.below(u64::MAX);
            match self.next_member.take().or_else(|| self.net.any_member(random)) {
                Some(member) => return member,
                None => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Writes and reads for `time`.
    pub(super) async fn run(mut self, target: Arc<Target>, time: Duration) {
        let until = Instant::now() + time;
        let max_writes = target.model.max_writes;
        loop {
            self.think(time / max_writes.max(1)).await;
            if Instant::now() >= until {
                return;
            }
            self.request(&target, 50).await;
        }
    }

    /// Sends requests through one member for `time`, even if it is isolated. If it is paused, a request arrives as it resumes.
    pub(super) async fn run_on(mut self, name: MemberName, target: Arc<Target>, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until {
            let _elapsed = timeout_at(until, self.think(LOCAL_INTERVAL)).await;
            self.net.resumed(&[&name]).await;
            if let Some(member) = self.net.serving(&name) {
                self.next_member = Some((name.clone(), member));
                self.request(&target, 15).await;
            }
        }
    }

    /// Sends requests as long as `phase` exists, and leaves most writes for later. The child `b` gets only one write.
    pub(super) async fn run_while(mut self, target: Arc<Target>, phase: Weak<()>) {
        self.write(&target).await;
        while phase.strong_count() > 0 && target.name != "b" {
            self.think(RETRY_DELAY).await;
            let has_writes = target.history().writes.len() < target.model.max_writes as usize / 2;
            self.request(&target, if has_writes { 25 } else { 0 }).await;
        }
    }

    async fn request(&mut self, target: &Target, change_percent: u64) {
        if self.below(100) >= change_percent {
            self.read(target).await;
        } else if target.name.starts_with(DELETED) && self.below(4) == 0 {
            self.change(target, Change::Delete).await;
        } else {
            self.write(target).await;
        }
    }

    pub(super) async fn write(&mut self, target: &Target) {
        self.change(target, Change::Write).await;
    }

    /// Sends the next write or deletion, and repeats it if that is safe.
    async fn change(&mut self, target: &Target, change: Change) {
        let count = u32::try_from(change.records(&mut target.history()).len()).ok();
        let Some(number) = count.filter(|it| *it < target.model.max_writes) else { return };
        let began = self.began.elapsed();
        let record = |outcome| {
            change.records(&mut target.history()).insert(number, Write { began, outcome });
        };
        record(Outcome::Unknown);
        let has_key = self.below(100) < target.keyed_percent();
        let is_idempotent = target.model.is_idempotent && has_key && !self.may_outlive_keys;
        let mut outcome = Outcome::Refused;
        let mut has_responded = false;
        for _ in 0..ATTEMPTS {
            let result = self.attempt(target, change, number, has_key).await;
            has_responded |= matches!(result, WriteResult::Acknowledged | WriteResult::Rejected);
            outcome = match (outcome, result) {
                (Outcome::Acknowledged(_), _)
                | (_, WriteResult::Rejected | WriteResult::NotApplied(_)) => outcome,
                (_, WriteResult::Acknowledged) => Outcome::Acknowledged(self.began.elapsed()),
                (_, WriteResult::Unknown(_)) => Outcome::Unknown,
            };
            // A client that has missed the response repeats a write too.
            let is_safe = is_idempotent || outcome == Outcome::Refused;
            if !is_safe || (has_responded && self.below(8) > 0) {
                break;
            }
            self.think(RETRY_DELAY).await;
        }
        record(outcome);
    }

    async fn attempt(
        &mut self,
        target: &Target,
        change: Change,
        number: u32,
        has_key: bool,
    ) -> WriteResult {
        let Target { workload, name, .. } = target;
        let (via, member) = self.named_member().await;
        let began = self.began.elapsed();
        let request = match change {
            Change::Write if has_key => workload.write(&member, name, number),
            Change::Write => workload.write_without_key(&member, name, number),
            Change::Delete => {
                workload.delete(&member, name, has_key.then(|| format!("delete-{number}")))
            }
        };
        let result = until_exit(&member, request).await;
        let result = result.unwrap_or_else(|| WriteResult::Unknown(EXITED.to_owned()));
        let key = if has_key { "" } else { " without a key" };
        self.note_call(target, began, &via, format_args!("{change:?} {number}{key}: {result:?}"));
        match &result {
            WriteResult::NotApplied(error) | WriteResult::Unknown(error) => {
                self.note_failure(target, &member, error).await;
            }
            WriteResult::Rejected if change == Change::Write && target.model.is_entity() => {
                let ended = self.began.elapsed();
                target.history().rejections.push(Rejection { began, ended, number });
            }
            WriteResult::Rejected | WriteResult::Acknowledged => {}
        }
        result
    }

    /// Makes one attempt to read. Returns `None` if the kind has no reads.
    pub(super) async fn read(&mut self, target: &Target) -> Option<Result<Contents, String>> {
        let (via, member) = self.named_member().await;
        let began = self.began.elapsed();
        let result = until_exit(&member, target.workload.read(&member, &target.name)).await;
        let result = result.unwrap_or_else(|| Some(Err(EXITED.to_owned())))?;
        let writes = result.as_ref().map(|it| &it.writes);
        self.note_call(target, began, &via, format_args!("Read: {writes:?}"));
        match &result {
            Ok(it) => target.history().reads.push(Read {
                began,
                ended: self.began.elapsed(),
                contents: it.clone(),
            }),
            Err(error) => self.note_failure(target, &member, error).await,
        }
        Some(result)
    }

    fn note_call(
        &self,
        target: &Target,
        began: Duration,
        via: &MemberName,
        call: fmt::Arguments<'_>,
    ) {
        let ended = self.began.elapsed();
        target
            .history()
            .calls
            .push((ended, format!("{began:.3?} to {ended:.3?} through {via}: {call}")));
    }

    async fn note_failure(&self, target: &Target, member: &Supervisor<()>, error: &str) {
        let at = self.began.elapsed();
        if let Some(me) = member.me().await.ok().filter(|it| it.status != MemberStatus::Draining) {
            target.history().failures.push(format!("at {at:?} through {}: {error}", me.id.name));
        }
    }

    /// Records the stored state and the forks without waking the child. If its checkpoint is lost, lets it continue.
    pub(super) async fn inspect(&mut self, target: &Target) -> Result<(), String> {
        let member = self.member().await;
        let state = match member.child_state(&target.id).await {
            Err(ChildStateError::NotFound { .. }) => {
                target.history().last = Contents::default();
                return Ok(());
            }
            state => state.map_err(|it| it.to_string())?,
        };
        let decode =
            |it: &StateVersion| target.workload.decode(it.state.get()).map_err(|it| it.to_string());
        target.history().last = state.current.as_ref().map(decode).transpose()?.unwrap_or_default();
        target.history().forks = state.forks.iter().map(decode).collect::<Result<_, _>>()?;
        let child =
            internal::lookup_child(&member, &target.id).await.map_err(|it| it.to_string())?;
        let Some(choice) = choice_after_loss(child.as_ref(), &state) else { return Ok(()) };
        target.history().last_report = Some(self.began.elapsed());
        let chosen = member.choose_state(&target.id, choice).await;
        Err(format!("its checkpoint is missing, and choosing a state returns {chosen:?}"))
    }

    /// Saves a snapshot after `delay`, and repeats that until it is exact. Gives up after `time`.
    pub(super) async fn back_up(
        mut self,
        delay: Duration,
        time: Duration,
    ) -> Result<ClusterSnapshot, String> {
        let until = Instant::now() + time;
        sleep(delay).await;

        let mut reason = String::new();
        while Instant::now() < until {
            let member = self.member().await;
            reason = match until_exit(&member, member.save_snapshot()).await {
                Some(Ok(snapshot)) if snapshot.summary().exact => return Ok(snapshot),
                Some(Ok(snapshot)) => snapshot.why_inexact().unwrap_or_default().to_owned(),
                Some(Err(error)) => error.to_string(),
                None => "the member has stopped".to_owned(),
            };
            sleep(RETRY_DELAY).await;
        }
        Err(reason)
    }

    /// Cancels random messages of an entity for `time`.
    pub(super) async fn cancel_messages(mut self, target: Arc<Target>, time: Duration) {
        let until = Instant::now() + time;
        while timeout_at(until, self.think(CANCEL_INTERVAL)).await.is_ok() {
            let member = self.member().await;
            let cancellation = async {
                let mut items = pending::items(&member, &target.id).await.ok()?;
                items.retain(|it| it.kind == ItemKind::Message && !it.is_cancelled);
                let item = items.get(usize::try_from(self.below(items.len() as u64)).ok()?)?;
                pending::drop_item(&member, &target.id, &item.id).await.ok()
            };
            // An isolated member must not use up the operator's time.
            let limited = timeout_at(Instant::now() + time / 6, until_exit(&member, cancellation));
            if let Ok(Some(Some(_))) = limited.await {
                target.history().cancellations += 1;
            }
        }
    }

    /// Saves and restores snapshots, applies parts of the lists, and restarts or pauses children. None of this may lose a write.
    pub(super) async fn operate(
        mut self,
        children: Vec<ChildId>,
        lists: Sets,
        time: Duration,
        may_pause: bool,
    ) {
        let until = Instant::now() + time;
        let mut snapshot = None;
        let mut children = children.iter().cycle();
        while Instant::now() < until {
            let member = self.member().await;
            match (
                self.below(6),
                children.nth(usize::try_from(self.below(16)).unwrap_or_default()),
                &snapshot,
            ) {
                (0, ..) | (1, _, None) => snapshot = member.save_snapshot().await.ok(),
                (1, _, Some(saved)) => {
                    let mut options = RestoreOptions::default();
                    options.allow_inexact = true;
                    drop(member.restore_snapshot(saved, options, |_| {}).await);
                }
                (2, Some(child), _) => {
                    drop(member.restart_child(&sharding::placed_child(&member, child)).await);
                }
                // Like a pause, the restart of a row and an early purge of tombstones can fail calls.
                (4, Some(child), _) if may_pause && sharding::is_row(&member, child) => {
                    drop(member.restart_child(child).await);
                    drop(sharding::purge_tombstones(&member).await);
                }
                (3, Some(child), _) if may_pause => {
                    drop(member.pause_child(child).await);
                    self.think(RETRY_DELAY).await;
                    drop(self.member().await.resume_child(child).await);
                }
                _ => {
                    // The revision determines the list, and may be older than the last one.
                    let revision = self.began.elapsed().as_secs() + self.below(10);
                    for (set, specs) in &lists {
                        let listed = specs.iter().filter(|it| {
                            Draws::new(revision).chance("listed", it.id.as_str(), 0, 600)
                        });
                        let listed: Vec<_> = listed.cloned().collect();
                        drop(member.apply_set(set, revision, listed).await);
                    }
                }
            }
            self.think(time / 10).await;
        }
    }
}

/// Returns the choice that lets a child continue, if its latest checkpoint is lost.
pub(super) fn choice_after_loss(
    child: Option<&ChildInfo>,
    state: &ChildState,
) -> Option<StateChoice> {
    if state.is_missing {
        return Some(StateChoice::Empty);
    }
    child?
        .waits_for
        .as_ref()?
        .starts_with("its checkpoint is missing")
        .then_some(StateChoice::Current)
}

/// Runs a request in a member's process. Returns `None` if the process ends first.
pub(super) async fn until_exit<T>(
    member: &Supervisor<()>,
    request: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        () = member.stopped() => None,
        result = request => Some(result),
    }
}
