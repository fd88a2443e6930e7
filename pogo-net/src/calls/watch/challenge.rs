//! Challenges suspected members through the store, and answers the challenges of others.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use pogo_core::{
    id::MemberId,
    membership::{
        Backoff, CHALLENGE_RECORD, ChallengeRecords, ExpelOutcome, MembershipError, Presence,
    },
    record::Key,
};
use tokio::{
    sync::{Mutex, Notify},
    time::{Instant, sleep, timeout},
};

use super::{
    record::{Challenge, Record},
    view::{SharedView, View},
};
use crate::calls::LOG;

/// The time that a member has for its answer if the store responds at once.
pub(super) const ANSWER_TIME: Duration = Duration::from_millis(300);
/// The member gets this many round trips of the challenge in addition, because the machines or the store may be overloaded.
const ROUND_TRIPS: u32 = 4;

/// The reason why a suspected member is not expelled.
#[derive(Debug, thiserror::Error)]
enum Spared {
    #[error("its session has ended")]
    Absent,
    #[error("it has answered through the store")]
    Answered,
    #[error("its other watcher does not agree")]
    Unconfirmed,
    #[error("it runs a singleton or another strict child, which must not run twice")]
    HoldsClaim,
    #[error("{0}")]
    Obstacle(&'static str),
    #[error(transparent)]
    Store(#[from] MembershipError),
}

/// The challenges and answers of one session.
pub(super) struct Challenger {
    me: MemberId,
    store: Arc<dyn Presence>,
    view: SharedView,
    others: ChallengeRecords,
    own: Mutex<OwnRecord>,
    /// Notified if a write of `own` has failed.
    needs_retry: Notify,
    nonces: AtomicU64,
}

#[derive(Default)]
struct OwnRecord {
    record: Record,
    is_unpublished: bool,
}

impl Challenger {
    /// Returns `None` if the backend cannot expel members.
    pub(super) fn new(me: &MemberId, store: Arc<dyn Presence>, view: SharedView) -> Option<Self> {
        Some(Self {
            me: me.clone(),
            others: store.challenge_records()?,
            store,
            view,
            own: Mutex::default(),
            needs_retry: Notify::new(),
            nonces: AtomicU64::new(0),
        })
    }

    /// Answers every challenge to this member and repeats failed writes, until the session ends.
    pub(super) async fn answer_challenges(&self) {
        let mut others = self.others.clone();
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

        loop {
            let challenges = self.challenges_to(&self.me).into_iter();
            let answers = challenges.map(|(watcher, it)| (watcher, it.nonce)).collect();

            match self.publish(|record| record.answers = answers).await {
                Ok(()) => backoff.reset(),
                Err(MembershipError::SessionEnded) => return,
                Err(_) => sleep(backoff.next_delay(0)).await,
            }

            tokio::select! {
                Ok(()) = others.changed() => {}
                () = self.needs_retry.notified() => {}
            }
        }
    }

    /// Makes one attempt to expel `target`, and logs the result. Returns whether `target` has answered.
    pub(super) async fn challenge(&self, target: &MemberId) -> bool {
        let result = self.try_to_expel(target).await;
        let has_answered = matches!(result, Err(Spared::Answered));
        match result {
            Ok(()) => tracing::warn!(
                target: LOG, member = %target,
                "expelled a member: its call port has closed, and it does not answer through the store"
            ),
            Err(Spared::Absent) => {}
            Err(reason) => {
                if matches!(&reason, Spared::Store(error) if error.is_retryable()) {
                    self.view.send_modify(View::note_store_error);
                }
                tracing::info!(target: LOG, member = %target, %reason, "a member's call port has closed; if it has crashed, its work moves once its lease expires");
            }
        }

        // If this fails, `answer_challenges` repeats it.
        drop(self.publish(|record| _ = record.challenges.remove(target)).await);
        has_answered
    }

    async fn try_to_expel(&self, target: &MemberId) -> Result<(), Spared> {
        self.check_view(target)?;
        let other_watcher = self.view.borrow().other_watcher(target, self.me.boot);
        let nonce = self.nonces.fetch_add(1, Ordering::Relaxed);

        let sent = Instant::now();
        self.publish_challenge(target, Challenge { nonce, is_overdue: false }).await?;
        sleep(ANSWER_TIME + sent.elapsed() * ROUND_TRIPS).await;
        self.check_unanswered(target, nonce).await?;

        if let Some(other_watcher) = other_watcher {
            self.publish_challenge(target, Challenge { nonce, is_overdue: true }).await?;

            let ttl = self.view.borrow().ttl;
            let vote = timeout(ttl, self.second_vote(target, nonce, &other_watcher)).await;
            vote.unwrap_or(Err(Spared::Unconfirmed))?;
            self.check_unanswered(target, nonce).await?;
        }

        match self.store.expel(target).await? {
            ExpelOutcome::Expelled => Ok(()),
            ExpelOutcome::HoldsClaim => Err(Spared::HoldsClaim),
            ExpelOutcome::Absent | _ => Err(Spared::Absent),
        }
    }

    /// Waits until another member votes against `target`, or `other_watcher` is gone.
    async fn second_vote(
        &self,
        target: &MemberId,
        nonce: u64,
        other_watcher: &MemberId,
    ) -> Result<(), Spared> {
        let mut others = self.others.clone();
        let mut view = self.view.subscribe();

        loop {
            self.check_view(target)?;
            let record = others.borrow().get(target).map(|it| Record::decode(it));
            if record.is_some_and(|it| it.has_answer(&self.me, nonce)) {
                return Err(Spared::Answered);
            }

            let has_vote = self.challenges_to(target).values().any(|it| it.is_overdue);
            if has_vote || !view.borrow().lists(other_watcher) {
                return Ok(());
            }

            tokio::select! {
                Ok(()) = others.changed() => {}
                _ = view.changed() => {}
            }
        }
    }

    /// Fails if `target` has answered any open challenge. Reads the store, because the feed may lag.
    async fn check_unanswered(&self, target: &MemberId, nonce: u64) -> Result<(), Spared> {
        let others = self.challenges_to(target);
        let stored = self.store.owned(target, &[Key::new(CHALLENGE_RECORD)]).await?;
        let record = stored.iter().flatten().next().map_or_default(|it| Record::decode(it));

        if record.has_answer(&self.me, nonce)
            || others.iter().any(|(watcher, it)| record.has_answer(watcher, it.nonce))
        {
            return Err(Spared::Answered);
        }
        self.check_view(target)
    }

    fn check_view(&self, target: &MemberId) -> Result<(), Spared> {
        let view = self.view.borrow();
        if !view.lists(target) {
            return Err(Spared::Absent);
        }
        view.obstacle(target).map_or(Ok(()), |reason| Err(Spared::Obstacle(reason)))
    }

    /// Returns the open challenge of each other member to `target`.
    fn challenges_to(&self, target: &MemberId) -> BTreeMap<MemberId, Challenge> {
        let others = self.others.borrow();
        let challenges = others.iter().filter_map(|(watcher, value)| {
            Some((watcher.clone(), Record::decode(value).challenges.remove(target)?))
        });
        challenges.collect()
    }

    async fn publish_challenge(
        &self,
        target: &MemberId,
        challenge: Challenge,
    ) -> Result<(), MembershipError> {
        self.publish(|record| _ = record.challenges.insert(target.clone(), challenge)).await
    }

    /// Changes this member's record, and writes it unless the store already has it.
    async fn publish(&self, change: impl FnOnce(&mut Record)) -> Result<(), MembershipError> {
        let mut own = self.own.lock().await;
        let before = own.record.clone();
        change(&mut own.record);
        if own.record == before && !own.is_unpublished {
            return Ok(());
        }

        let result = self.store.publish(vec![own.record.to_update()]).await;
        own.is_unpublished = result.is_err();
        if own.is_unpublished {
            self.needs_retry.notify_one();
        }
        result
    }
}
