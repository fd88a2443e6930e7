//! The random requests of one session.

use std::{cell::RefCell, collections::BTreeMap, sync::Arc};

use pogo_core::{
    id::MemberId,
    membership::{
        ClaimOutcome, Claims, Expect, MemberStatus, MembershipError, OwnedUpdate, Presence, Put,
        PutOutcome, Session, SharedRecords,
    },
    record::Key,
};

use super::{Process, Run};
use crate::{
    store::digest,
    virtual_time::{SECOND, pass},
};

#[derive(Clone)]
pub(super) struct Client {
    pub(super) me: MemberId,
    pub(super) presence: Arc<dyn Presence>,
    records: Arc<dyn SharedRecords>,
    claims: Arc<dyn Claims>,
}

fn random_key(run: &Run) -> Key {
    Key::new(format!("key-{}", run.server.below(6)))
}

/// Waits until the next request is due. Never returns in the last phase of a run.
async fn next_turn(run: &Run) {
    pass(run.server.up_to(SECOND)).await;
    if run.is_quiet.get() {
        std::future::pending::<()>().await;
    }
}

impl Client {
    pub(super) fn of(session: &Session) -> Self {
        Self {
            me: session.me.clone(),
            presence: Arc::clone(&session.presence),
            records: Arc::clone(&session.records),
            claims: session.claims.clone().unwrap(),
        }
    }

    pub(super) async fn use_records(&self, run: &Run, process: &RefCell<Process>) {
        loop {
            next_turn(run).await;

            let key = random_key(run);
            let seen = process.borrow().view.records.get(&key).map(|record| record.stamp);
            match (run.server.below(10), seen) {
                (0, _) => self.dump(run).await,
                (1, Some(stamp)) => drop(self.records.collect(vec![(key, stamp)]).await),
                (2..6, _) => {
                    self.put(run, process, key, seen.map_or(Expect::Absent, Expect::Exactly)).await;
                }
                _ => self.put(run, process, key, Expect::Newer).await,
            }
        }
    }

    async fn put(&self, run: &Run, process: &RefCell<Process>, key: Key, expect: Expect) {
        let record = run.server.new_record();
        let stamp = record.stamp;
        let is_applied = || run.server.state().history.writes.contains(&stamp);

        match self.records.put(vec![Put { key, record, expect }]).await.as_deref() {
            Ok([PutOutcome::Applied]) => {
                assert!(is_applied(), "an acknowledged write was not applied");
                process.borrow_mut().known.insert(stamp);
                return;
            }
            Ok([PutOutcome::Ambiguous]) | Err(MembershipError::Ambiguous { .. }) => {
                // Once a later request succeeds, the write must be fenced.
                while self.records.get(&[random_key(run)]).await.is_err() {
                    pass(SECOND / 4).await;
                }
                if is_applied() {
                    return;
                }
            }
            _ => {}
        }

        run.refused.borrow_mut().insert(stamp);
    }

    async fn dump(&self, run: &Run) {
        let began = run.server.state().history.digests.len() - 1;
        let mut records = BTreeMap::new();
        let mut cursor = None;

        loop {
            let Ok(page) = self.records.dump(cursor, None).await else { return };
            records.extend(page.records);
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
        }

        let is_exact = run.server.state().history.digests[began..]
            .contains(&digest(records.values().flatten()));
        assert!(is_exact, "{}: a dump is not the state of one instant", run.time());
    }

    /// Sends one request at a time, and retries it, as the driver does.
    pub(super) async fn use_presence(&self, run: &Run, process: &RefCell<Process>) {
        let claim = [Key::new("claim")];
        loop {
            next_turn(run).await;

            match run.server.below(10) {
                0 => self.set_status(run, process).await,
                1..4 => self.publish(run, process).await,
                4..6 => {
                    process.borrow_mut().holds_claim = false;
                    drop(self.claims.release(&claim).await);
                }
                _ if process.borrow().holds_claim => {}
                _ => {
                    let outcome = self.claims.acquire(&claim).await;
                    process.borrow_mut().holds_claim =
                        matches!(outcome.as_deref(), Ok([ClaimOutcome::Held { .. }]));
                }
            }
        }
    }

    async fn set_status(&self, run: &Run, process: &RefCell<Process>) {
        loop {
            let status = [MemberStatus::Active, MemberStatus::Draining][run.server.below(2)];
            if self.presence.set_status(status).await.is_ok() {
                process.borrow_mut().published.status = status;
                return;
            }
            pass(SECOND / 4).await;
        }
    }

    async fn publish(&self, run: &Run, process: &RefCell<Process>) {
        // A large batch needs two segments, and soon causes a compaction.
        let repetitions = if run.server.chance(5) { 20_000 } else { 1 };
        let update = || {
            let value = run.server.random_u64().to_be_bytes().repeat(repetitions);
            OwnedUpdate { key: random_key(run), value: run.server.chance(80).then(|| value.into()) }
        };
        let batch = vec![update(), update()];

        while self.presence.publish(batch.clone()).await.is_err() {
            pass(SECOND / 4).await;
        }
        process.borrow_mut().published.apply(batch);
    }
}
