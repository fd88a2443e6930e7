//! The one verdict of the matrix, and the backups that it protects.

use std::io::Cursor;

use pogo_core::{
    id::ChildId,
    node::{Listing, Status},
};
use pogo_runtime::{ClusterSnapshot, SnapshotFile, Supervisor, internal};
use serde_json::Value;

use super::{
    accounts::{ACCOUNTS, OPENING, UNIT},
    site::Site,
};
use crate::fixture::SECOND;

const TOTAL: i64 = OPENING * (ACCOUNTS as u64).cast_signed();

/// The files of `pogo snapshot save`.
#[derive(Default)]
pub(super) struct Backups {
    /// The file that each scheduled save replaces.
    daily: Option<ClusterSnapshot>,
    /// The earlier generation, and the files that saves have kept.
    others: Vec<ClusterSnapshot>,
    /// The latest exact snapshot that has the total.
    good: Option<ClusterSnapshot>,
}

impl Backups {
    pub(super) fn add_generation(&mut self, snapshot: ClusterSnapshot) {
        self.good = Some(snapshot.clone());
        self.others.extend(self.daily.replace(snapshot));
    }

    fn replace_daily(&mut self, snapshot: ClusterSnapshot, has_total: bool) {
        if has_total && snapshot.summary().exact {
            self.good = Some(snapshot.clone());
        }

        let open = |snapshot: &ClusterSnapshot| {
            SnapshotFile::open(Cursor::new(snapshot.to_bytes())).unwrap()
        };
        let new = open(&snapshot);
        let earlier = self.daily.replace(snapshot);
        self.others.extend(earlier.filter(|earlier| new.loss_since(&open(earlier)).is_some()));
    }

    pub(super) fn oldest(&self) -> ClusterSnapshot {
        self.others[0].clone()
    }

    #[track_caller]
    pub(super) fn last_good(&self) -> ClusterSnapshot {
        let good = self.good.as_ref().unwrap().to_bytes();
        let file = self.daily.iter().chain(&self.others).find(|file| file.to_bytes() == good);
        file.expect("a save has destroyed the last good backup").clone()
    }
}

/// What an operator can find out.
#[derive(Debug)]
pub(super) struct Findings {
    /// The sum of the balances without the early deposits, or `None` while a state is unreadable or a transfer is pending.
    total: Option<i64>,
    /// What `pogo status` reports about data.
    pub(super) problems: Vec<String>,
}

impl Findings {
    pub(super) fn is_exact(&self) -> bool {
        self.total == Some(TOTAL)
    }
}

impl Site {
    /// Waits until the transfers have arrived or a problem is reported.
    fn inspect(&mut self) -> Findings {
        let ids: Vec<_> = (0..ACCOUNTS).map(|at| self.account(at).id()).collect();
        let deadline = self.sim.now() + SECOND * 90;

        loop {
            self.run_for(SECOND * 2);
            let total = self.finish(total(self.member(), ids.clone()));
            let problems = self.finish(problems(self.member()));

            let findings = Findings { total, problems };
            if findings.is_exact() || !findings.problems.is_empty() || self.sim.now() > deadline {
                return findings;
            }
        }
    }

    /// Runs the scheduled save, which comes at any time.
    pub(super) fn save_daily(&mut self, has_total: bool) {
        if let Ok(snapshot) = self.save() {
            self.backups.replace_daily(snapshot, has_total);
        }
    }

    /// Checks the verdict.
    #[track_caller]
    pub(super) fn judge(&mut self) -> Findings {
        let findings = self.inspect();
        println!("{:?}: {findings:?}", self.sim.now());
        assert!(
            findings.is_exact() || !findings.problems.is_empty(),
            "a wrong total is not reported"
        );

        self.save_daily(findings.is_exact());
        if !findings.is_exact() {
            self.backups.last_good();
        }
        findings
    }

    /// Checks that the recovery has succeeded.
    #[track_caller]
    pub(super) fn assert_recovered(&mut self) {
        let deadline = self.sim.now() + SECOND * 90;
        loop {
            let findings = self.judge();
            if findings.is_exact() && findings.problems.is_empty() {
                return;
            }
            assert!(self.sim.now() < deadline, "the cluster has not recovered: {findings:?}");
            self.run_for(SECOND * 5);
        }
    }
}

/// Reads the stored states, because a call would wake a sender that a restore has left idle.
async fn total(member: Supervisor<()>, ids: Vec<ChildId>) -> Option<i64> {
    let mut cents = 0;
    for id in &ids {
        let Some(checkpoint) = internal::stored_state(&member, id).await.ok()? else { continue };
        let checkpoint: Value = serde_json::from_slice(&checkpoint).unwrap();
        if !checkpoint["outbox"][0].is_null() {
            return None;
        }
        cents += checkpoint["state"].as_i64().unwrap_or_default();
    }
    Some(cents - cents.rem_euclid(UNIT))
}

/// Collects the problems that last until an operator acts. Those of members would end by themselves, and hide a wrong total.
async fn problems(member: Supervisor<()>) -> Vec<String> {
    let mut problems = Vec::new();

    let losses = member.data_losses().await.unwrap_or_default();
    problems.extend(losses.iter().map(|loss| format!("{}: {loss}", loss.kind())));
    let restore = member.unfinished_restore().await.unwrap_or_default();
    problems.extend(restore.map(|restore| restore.to_string()));

    let kinds = member.count_sharded().await.unwrap_or_default();
    let closed = kinds.iter().filter(|kind| kind.is_closed);
    problems.extend(closed.map(|kind| format!("{} is closed", kind.kind)));

    for child in member.which_children(Listing::Global).await.unwrap() {
        let reason = child.wait_reason().filter(|_| child.status == Status::Starting);
        problems.extend(reason.filter(|reason| reason.contains("checkpoint")));
    }
    let forked = member.forked_children().await.unwrap();
    problems.extend(forked.iter().map(|id| format!("{id} has a fork")));

    let quorum = member.metrics().await.unwrap().quorum;
    let lossy = quorum.filter(|quorum| quorum.may_have_lost_writes);
    problems.extend(lossy.map(|_| "the voters may have lost writes".to_owned()));
    problems
}
