//! A test member: a session and a task that reads its events.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::StreamExt;
use pogo_core::{
    id::MemberId,
    membership::{
        ClaimOutcome, Claims, DownReason, Expect, MemberStatus, MembershipError, OwnedUpdate,
        Presence, Put, PutOutcome, Session, SharedRecords,
    },
    record::{Key, Record},
};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{error::Elapsed, timeout},
};

use crate::{
    case_environment::World,
    failure::{Failure, Outcome, ensure},
    ground_truth::{Fate, GroundTruth},
    member_view::Model,
};

/// A session whose events are continuously applied to a [`Model`]. Dropping it simulates a crash.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) me: MemberId,
    pub(crate) presence: Arc<dyn Presence>,
    pub(crate) records: Arc<dyn SharedRecords>,
    pub(crate) claims: Option<Arc<dyn Claims>>,
    model: watch::Receiver<Model>,
    reader: JoinHandle<()>,
    truth: Arc<GroundTruth>,
    step_timeout: Duration,
}

impl Member {
    pub(crate) fn new(world: &World, session: Session) -> Self {
        let model = Model::new(session.me.clone());
        Self::with_model(world, session, model)
    }

    /// Continues a feed whose earlier events are in `model`.
    pub(crate) fn with_model(world: &World, session: Session, model: Model) -> Self {
        let Session { me, presence, records, claims, mut events } = session;
        let (sender, model) = watch::channel(model);
        let truth = Arc::clone(&world.truth);
        let reader = tokio::spawn({
            let truth = Arc::clone(&truth);
            async move {
                while let Some(event) = events.next().await {
                    sender.send_modify(|model| model.take(event, &truth));
                }
                sender.send_modify(|model| model.ended = true);
            }
        });
        Self {
            me,
            presence,
            records,
            claims,
            model,
            reader,
            truth,
            step_timeout: world.step_timeout(),
        }
    }

    // --- Observing events ---

    /// Waits until the member's view satisfies the condition.
    pub(crate) async fn sees(&self, what: &str, condition: impl FnMut(&Model) -> bool) -> Outcome {
        self.sees_within(self.step_timeout, what, condition).await
    }

    pub(crate) async fn sees_within(
        &self,
        within: Duration,
        what: &str,
        mut condition: impl FnMut(&Model) -> bool,
    ) -> Outcome {
        let mut model = self.model.clone();
        let truth = &self.truth;
        let is_over =
            |model: &Model| truth.first_violation().is_some() || condition(model) || model.ended;
        // `Ok(Err(_))` means that the reader has ended, so the model is final.
        let in_time: Result<_, Elapsed> =
            timeout(within, async { model.wait_for(is_over).await.map(drop) }).await;
        if let Some(violation) = truth.first_violation() {
            return Err(Failure::new(violation));
        }
        let model = self.model.borrow();
        ensure!(
            in_time.is_ok() && condition(&model),
            "{} does not see {what} within {within:?}: {}",
            self.me.name,
            model.describe()
        );
        Ok(())
    }

    pub(crate) async fn sees_up(&self, other: &Self) -> Outcome {
        let what = format!("{} up and active", other.me.name);
        let is_active = |model: &Model| {
            let info = model.members.get(&other.me.boot).filter(|info| info.id == other.me);
            info.is_some_and(|info| info.status == MemberStatus::Active)
        };
        self.sees(&what, is_active).await
    }

    /// Waits until the session `id` has been reported down exactly once, with this reason.
    pub(crate) async fn sees_down(&self, id: &MemberId, reason: DownReason) -> Outcome {
        let what = format!("{} {reason:?}", id.name);
        self.sees(&what, |model| model.downs_of(id) == [reason] && !model.is_up(id)).await
    }

    pub(crate) async fn sees_record(&self, key: &str, record: &Record) -> Outcome {
        let key_ = Key::new(key);
        self.sees(&format!("{key:?} as {record:?}"), |model| {
            model.shared.get(&key_) == Some(record)
        })
        .await
    }

    pub(crate) async fn sees_owned(
        &self,
        id: &MemberId,
        key: &str,
        value: Option<&[u8]>,
    ) -> Outcome {
        let key_ = Key::new(key);
        let what = format!("{}'s {key:?} with {:?}", id.name, value.map(bstr));
        self.sees(&what, |model| {
            model.is_up(id) && model.owned_value(id, &key_).map(AsRef::as_ref) == value
        })
        .await
    }

    /// Runs a closure on the member's current view.
    pub(crate) fn view<T>(&self, look: impl FnOnce(&Model) -> T) -> T {
        look(&self.model.borrow())
    }

    // --- Requests ---

    pub(crate) async fn set_status(&self, status: MemberStatus) -> Outcome {
        Ok(self.bounded("set_status", self.presence.set_status(status)).await??)
    }

    pub(crate) async fn put(&self, key: &str, record: &Record) -> Outcome<PutOutcome> {
        self.put_expecting(key, record, Expect::Newer).await
    }

    pub(crate) async fn put_expecting(
        &self,
        key: &str,
        record: &Record,
        expect: Expect,
    ) -> Outcome<PutOutcome> {
        let put = Put { key: Key::new(key), record: record.clone(), expect };
        let outcomes = self.put_all(vec![put]).await??;
        let [outcome] = outcomes.as_slice() else {
            return Err(Failure::new(format!(
                "one record was put but the outcome is {outcomes:?}"
            )));
        };
        Ok(outcome.clone())
    }

    /// Writes a record and checks that it was applied.
    pub(crate) async fn writes(&self, key: &str, record: &Record) -> Outcome {
        let outcome = self.put(key, record).await?;
        ensure!(outcome == PutOutcome::Applied, "{key:?} is newer but the outcome is {outcome:?}");
        Ok(())
    }

    /// Writes a batch. The outer error is a timeout, and the inner one comes from the backend.
    pub(crate) async fn put_all(
        &self,
        batch: Vec<Put>,
    ) -> Outcome<Result<Vec<PutOutcome>, MembershipError>> {
        self.bounded("put", self.records.put(batch)).await
    }

    pub(crate) async fn read(&self, key: &str) -> Outcome<Option<Record>> {
        let keys = [Key::new(key)];
        let got = self.bounded("get", self.records.get(&keys)).await??;
        let [record] = got.as_slice() else {
            return Err(Failure::new(format!("a read of one key returned {got:?}")));
        };
        Ok(record.clone())
    }

    /// Tries to garbage-collect `record`, and returns what remains at its key.
    pub(crate) async fn collect(&self, key: &str, record: &Record) -> Outcome<Option<Record>> {
        let batch = vec![(Key::new(key), record.stamp)];
        let mut remaining = self.bounded("collect", self.records.collect(batch)).await??;
        ensure!(remaining.len() == 1, "collecting one record returned {remaining:?}");
        Ok(remaining.pop().flatten())
    }

    pub(crate) async fn publish(&self, key: &str, value: Option<&[u8]>) -> Outcome {
        let value = value.map(Bytes::copy_from_slice);
        Ok(self.publish_all(vec![OwnedUpdate { key: Key::new(key), value }]).await??)
    }

    /// Publishes a batch. The outer error is a timeout, and the inner one comes from the backend.
    pub(crate) async fn publish_all(
        &self,
        batch: Vec<OwnedUpdate>,
    ) -> Outcome<Result<(), MembershipError>> {
        self.bounded("publish", self.presence.publish(batch)).await
    }

    /// Reads owned records. The outer error is a timeout, and the inner one comes from the backend.
    pub(crate) async fn read_owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Outcome<Result<Vec<Option<Bytes>>, MembershipError>> {
        self.bounded("owned", self.presence.owned(member, keys)).await
    }

    /// Tries to acquire a claim. The inner error comes from the backend.
    pub(crate) async fn try_acquire(
        &self,
        key: &str,
    ) -> Outcome<Result<ClaimOutcome, MembershipError>> {
        let claims = self.claims()?;
        let keys = [Key::new(key)];
        let outcomes = match self.bounded("acquire", claims.acquire(&keys)).await? {
            Ok(outcomes) => outcomes,
            Err(error) => return Ok(Err(error)),
        };
        let [outcome] = outcomes.as_slice() else {
            return Err(Failure::new(format!("acquiring one claim returned {outcomes:?}")));
        };
        if let ClaimOutcome::Held { token } = outcome {
            let [key] = &keys;
            self.truth.granted(&self.me, key, *token);
        }
        Ok(Ok(outcome.clone()))
    }

    pub(crate) async fn acquire(&self, key: &str) -> Outcome<ClaimOutcome> {
        Ok(self.try_acquire(key).await??)
    }

    pub(crate) async fn release(&self, key: &str) -> Outcome {
        let keys = [Key::new(key)];
        Ok(self.bounded("release", self.claims()?.release(&keys)).await??)
    }

    pub(crate) fn claims(&self) -> Outcome<&Arc<dyn Claims>> {
        self.claims.as_ref().ok_or_else(|| Failure::new("the session has no claims"))
    }

    pub(crate) async fn bounded<T>(
        &self,
        what: &str,
        asked: impl Future<Output = T>,
    ) -> Outcome<T> {
        let answer = timeout(self.step_timeout, asked).await;
        answer.map_err(|_late| {
            Failure::new(format!("the {what} request of {} timed out", self.me.name))
        })
    }

    // --- Ending the session ---

    pub(crate) async fn leave(&self) -> Outcome {
        self.truth.set_fate(&self.me, Fate::Left);
        Ok(self.bounded("leave", self.presence.leave()).await??)
    }

    /// Drops every part of the session.
    pub(crate) async fn crash(mut self) -> MemberId {
        if self.truth.fate(&self.me) == Fate::Unharmed {
            self.truth.set_fate(&self.me, Fate::Harmed);
        }
        self.reader.abort();
        // The result does not matter: the task was either aborted or already finished.
        drop((&mut self.reader).await);
        self.me.clone()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // Members are dropped one by one after a case, so the others may correctly see this one
        // fail.
        if self.truth.fate(&self.me) == Fate::Unharmed {
            self.truth.set_fate(&self.me, Fate::Harmed);
        }
        self.reader.abort();
    }
}

/// Formats bytes as escaped ASCII.
pub(crate) fn bstr(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}
