//! The clients and the operator of a fault test. They use only the public methods of a supervisor.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use pogo_core::{
    id::ChildId,
    membership::MemberStatus,
    runtime::{ChildStateError, RestoreOptions, StateChoice, StateVersion, Supervisor},
};
use tokio::time::{Instant, sleep};

use super::{
    Contents, Model, Workload, WriteResult,
    checker::{History, Outcome, Read, Write},
};
use crate::{
    keyed_random::Draws,
    world::{Net, Sets},
};

const ATTEMPTS: usize = 4;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// One child that clients use.
pub(super) struct Target {
    pub(super) id: ChildId,
    pub(super) name: &'static str,
    pub(super) workload: Arc<dyn Workload>,
    pub(super) model: Model,
    pub(super) history: Mutex<History>,
}

impl Target {
    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A program outside the cluster that sends each request through a random member.
pub(super) struct Client {
    pub(super) net: Net,
    pub(super) began: Instant,
    /// The last random number, from which the next one follows.
    pub(super) random: u64,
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
        loop {
            let random = self.below(u64::MAX);
            match self.net.any_member(random) {
                Some(member) => return member,
                None => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Writes and reads for `time`.
    pub(super) async fn run(mut self, target: Arc<Target>, time: Duration) {
        let (until, max_writes) = (Instant::now() + time, target.model.max_writes);
        loop {
            self.think(time / max_writes.max(1)).await;
            if Instant::now() >= until {
                return;
            } else if self.below(2) == 0 {
                self.write(&target).await;
            } else {
                self.read(&target).await;
            }
        }
    }

    /// Sends the next write, and repeats it if that is safe.
    pub(super) async fn write(&mut self, target: &Target) {
        let count = u32::try_from(target.history().writes.len()).ok();
        let Some(number) = count.filter(|it| *it < target.model.max_writes) else { return };
        let began = self.began.elapsed();
        target.history().writes.insert(number, Write { began, outcome: Outcome::Unknown });
        let (mut outcome, mut has_responded) = (Outcome::Refused, false);
        for _ in 0..ATTEMPTS {
            let member = self.member().await;
            let result =
                until_exit(&member, target.workload.write(&member, target.name, number)).await;
            outcome = match (outcome, &result) {
                (Outcome::Acknowledged(_), _)
                | (_, Some(WriteResult::Rejected | WriteResult::NotApplied(_))) => outcome,
                (_, Some(WriteResult::Acknowledged)) => Outcome::Acknowledged(self.began.elapsed()),
                (_, None | Some(WriteResult::Unknown(_))) => Outcome::Unknown,
            };
            match result {
                Some(WriteResult::NotApplied(error) | WriteResult::Unknown(error)) => {
                    self.note_failure(target, &member, &error).await;
                }
                response => has_responded |= response.is_some(),
            }
            // A client that has missed the response repeats a write too.
            let is_safe = target.model.is_idempotent || outcome == Outcome::Refused;
            if !is_safe || (has_responded && self.below(8) > 0) {
                break;
            }
            self.think(RETRY_DELAY).await;
        }
        target.history().writes.insert(number, Write { began, outcome });
    }

    /// Makes one attempt to read. Returns `None` if the kind has no reads.
    pub(super) async fn read(&mut self, target: &Target) -> Option<Result<Contents, String>> {
        let (member, began) = (self.member().await, self.began.elapsed());
        let result = until_exit(&member, target.workload.read(&member, target.name)).await;
        let result = result.unwrap_or_else(|| Some(Err("the member has exited".to_owned())))?;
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

    async fn note_failure(&self, target: &Target, member: &Supervisor<()>, error: &str) {
        let at = self.began.elapsed();
        if let Some(me) = member.me().await.ok().filter(|it| it.status != MemberStatus::Draining) {
            target.history().failures.push(format!("at {at:?} through {}: {error}", me.id.name));
        }
    }

    /// Records the stored state and the forks without waking the child. If its checkpoint is missing, lets it start empty.
    pub(super) async fn inspect(&mut self, target: &Target) -> Result<(), String> {
        let member = self.member().await;
        let (current, forks) = match member.child_state(&target.id).await {
            Ok(state) if state.is_missing => {
                target.history().last_report = Some(self.began.elapsed());
                let chosen = member.choose_state(&target.id, StateChoice::Empty).await;
                return Err(format!(
                    "its checkpoint is missing, and choosing `empty` returns {chosen:?}"
                ));
            }
            Ok(state) => (state.current, state.forks),
            Err(ChildStateError::NotFound { .. }) => (None, Vec::new()),
            Err(error) => return Err(error.to_string()),
        };
        let decode =
            |it: StateVersion| target.workload.decode(it.state.get()).map_err(|it| it.to_string());
        let mut history = target.history();
        history.last = current.map(decode).transpose()?.unwrap_or_default();
        history.forks = forks.into_iter().map(decode).collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Saves and restores snapshots, applies parts of the lists, and restarts or pauses children. None of this may lose a write.
    pub(super) async fn operate(
        mut self,
        children: Vec<ChildId>,
        lists: Sets,
        time: Duration,
        may_pause: bool,
    ) {
        let (until, mut snapshot) = (Instant::now() + time, None);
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
                    drop(member.restore_snapshot(saved, RestoreOptions::default(), |_| {}).await);
                }
                (2, Some(child), _) => drop(member.restart_child(child).await),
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

/// Runs a request in a member's process. Returns `None` if the process ends first.
async fn until_exit<T>(member: &Supervisor<()>, request: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = member.stopped() => None,
        result = request => Some(result),
    }
}
