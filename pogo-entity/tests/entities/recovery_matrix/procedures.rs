//! The losses, and the steps of `docs/production/recovery.md` that repair them.

use std::time::Duration;

use pogo_runtime::{RestoreOptions, RestoreReport, SnapshotError, StateChoice};
use pogo_sim::plan::StoreOp;

use super::{
    accounts::{ACCOUNTS, UNIT},
    case::{Homes, Procedure},
    site::{DETECTION, DORMANT, MEMBERS, OLD, Site},
};
use crate::fixture::SECOND;

impl Site {
    pub(super) fn recover(mut self) {
        match self.case.procedure {
            Procedure::OneEntity => self.one_entity(),
            Procedure::OneDisk => self.voters(&["m1"], true),
            Procedure::QuorumWithDisks => self.voters(&["m0", "m1"], false),
            Procedure::QuorumWithoutDisks => self.voters(&["m0", "m1"], true),
            Procedure::WipedStore => self.the_store(StoreOp::WipeWithRows),
            Procedure::RolledBackStore | Procedure::AcceptedFailover => {
                self.the_store(StoreOp::RestoreWithRows);
            }
            Procedure::EverythingOnAStore | Procedure::EverythingOnGossip => self.everything(),
        }

        // The manual ends each procedure with this one, if the total matters.
        let findings = self.judge();
        if !findings.is_exact() {
            self.accept_loss();
            self.start_over();
        }
    }

    fn isolate_old_member(&mut self) {
        if self.case.has_old_member {
            self.set_isolated(OLD, true);
        }
    }

    fn reconnect_old_member(&mut self) {
        if self.case.has_old_member {
            self.set_isolated(OLD, false);
            self.boot(&[OLD]);
        }
    }

    /// Pogo cannot know that a state is wrong, so the verdict applies only after the repair.
    fn one_entity(&mut self) {
        self.isolate_old_member();
        self.run_for(DETECTION * 2);

        let id = self.account(DORMANT).id();
        let mistake = self.account(DORMANT).book(self.member(), -UNIT, None);
        self.finish(mistake).unwrap();

        let selection = self.backups.last_good().select(|saved, _| *saved == id);
        let mut options = RestoreOptions::default();
        options.overwrite = true;

        self.deposit();
        let first = self.restore(selection.clone(), options, self.case.interruption);
        if first.is_none_or(|result| result.is_err()) {
            // An interrupted replacement pauses the entity for up to 45 s, and a command waits for only 30 s.
            self.run_for(SECOND * 20);
            self.restore(selection, options, None).unwrap().unwrap();
        }
        self.reconnect_old_member();

        // This deletes the replaced state, which the status reports.
        let member = self.member();
        self.finish(async move { member.choose_state(&id, StateChoice::Current).await }).unwrap();
        self.assert_recovered();
    }

    fn voters(&mut self, failed: &[&str], loses_disks: bool) {
        self.isolate_old_member();
        self.transfer();
        for member in failed {
            if loses_disks { self.lose_disk(member) } else { self.sim.crash(member).unwrap() }
        }

        for member in failed {
            self.sim.boot(member).unwrap();
        }
        if let Some((fault, step)) = self.case.interruption {
            self.run_for(Duration::from_millis(50 * step as u64));
            self.interrupt(fault);
        }
        self.run_for(DETECTION);

        self.deposit();
        self.reconnect_old_member();
        self.boot(&MEMBERS);

        if self.case.procedure != Procedure::QuorumWithoutDisks {
            self.assert_recovered();
        }
    }

    fn the_store(&mut self, loss: StoreOp) {
        self.isolate_old_member();
        self.store(loss);

        let deposit = self.deposit();
        self.run_for(DETECTION * 3);
        let balance = deposit.and_then(|deposit| self.sim.finished(deposit)).flatten();
        assert!(balance.is_none_or(|cents| cents > UNIT), "an account has started empty");

        let findings = self.judge();
        if self.case.homes != Homes::Children {
            assert!(!findings.problems.is_empty(), "the loss of rows is not reported");
            assert_eq!(self.serves_rows(), self.case.procedure == Procedure::AcceptedFailover);
        }

        // The operator acts only on a problem.
        if !findings.problems.is_empty() {
            self.restore_backup();
        }
        self.reconnect_old_member();

        let has_one_instant =
            self.case.procedure == Procedure::WipedStore && self.case.homes == Homes::Rows;
        if has_one_instant && !self.case.has_second_loss() {
            self.assert_recovered();
        }
    }

    fn serves_rows(&mut self) -> bool {
        let read = self.account(DORMANT).book(self.member(), 0, None);
        self.finish(read).is_ok()
    }

    fn everything(&mut self) {
        self.isolate_old_member();
        self.transfer();

        let members = if self.case.has_old_member { &MEMBERS[..2] } else { &MEMBERS };
        if self.case.has_old_member && self.case.procedure.has_voters() {
            self.sim.crash(OLD).unwrap();
        }
        self.replace_cluster(members);

        // The new members cannot know of the loss, so only the backup is protected until the restore.
        if self.rng.below(2) == 0 || self.case.interruption.is_none() {
            self.deposit();
            self.run_for(SECOND);
        }
        self.save_daily(false);

        if !self.restore_backup() {
            return self.start_over();
        }
        self.reconnect_old_member();

        if !self.case.has_early_client && !self.case.returns_early && !self.case.has_second_loss() {
            self.assert_recovered();
        }
    }

    pub(super) fn replace_cluster(&mut self, members: &[&str]) {
        for member in members {
            if self.case.procedure.has_voters() {
                self.lose_disk(member);
            } else {
                self.sim.crash(member).unwrap();
            }
        }

        self.store(StoreOp::WipeWithRows);
        self.boot(members);
    }

    /// Restores a whole file, and repeats that after an interruption. Returns `false` if the cluster refuses the file.
    pub(super) fn restore_backup(&mut self) -> bool {
        // On gossip, the new cluster has another name.
        if self.case.returns_early && !self.case.procedure.has_voters() {
            self.reconnect_old_member();
        }

        let options = RestoreOptions::default();
        let backup = self.backups.last_good();
        self.deposit();
        let mut result = self.restore(backup.clone(), options, self.case.interruption);

        if result.as_ref().is_none_or(Result::is_err) {
            // The operator knows of the interruption, but a restore that has written nothing leaves no trace.
            self.run_for(SECOND);
            if self.is_restore_unfinished() {
                self.judge();
                result = self.continue_with_other_file();
            }
        }
        if result.as_ref().is_none_or(Result::is_err) {
            result = self.restore(backup, options, None);
        }

        match result.unwrap() {
            Ok(_) => true,
            Err(SnapshotError::CannotRun { .. }) => false,
            Err(error) => panic!("the restore has failed: {error}"),
        }
    }

    fn is_restore_unfinished(&mut self) -> bool {
        let member = self.member();
        self.finish(async move { member.unfinished_restore().await }).unwrap().is_some()
    }

    fn continue_with_other_file(&mut self) -> Option<Result<RestoreReport, SnapshotError>> {
        let other = self.case.changes_file.then(|| self.backups.oldest())?;
        self.restore(other, RestoreOptions::default(), None)
    }

    fn accept_loss(&mut self) {
        let member = self.member();
        let remaining = self.finish(async move {
            member.abandon_restore().await?;
            member.accept_loss().await?;
            member.data_losses().await
        });
        assert_eq!(remaining.unwrap(), []);

        if self.case.homes != Homes::Children && !self.case.procedure.has_voters() {
            assert!(self.serves_rows(), "a kind stays closed");
        }
    }

    /// Follows "Everything" without faults and clients.
    fn start_over(&mut self) {
        self.set_isolated(OLD, false);
        self.replace_cluster(&MEMBERS);

        let report = self.restore(self.backups.last_good(), RestoreOptions::default(), None);
        assert_eq!(report.unwrap().unwrap().restored, ACCOUNTS);
        self.assert_recovered();
    }
}
