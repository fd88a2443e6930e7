//! Saves a snapshot during the faults, and checks the user's invariants on its restore into a new cluster.

use std::time::Duration;

use pogo_runtime::ClusterSnapshot;

use super::{FAULT_TIME, FaultRun, unavailable};
use crate::{invariant::Violation, kit::Beside};

/// A save in progress. If no attempt was exact, it fails with the reason of the last one.
type Backup = Beside<Result<ClusterSnapshot, String>>;

impl FaultRun<'_> {
    pub(super) fn begin_backup(&mut self) -> Backup {
        let save = self.client().back_up(self.part_of_fault_time("backup"), FAULT_TIME * 2);
        self.cluster.spawn(save)
    }

    /// Returns `false` if the faults have prevented an exact save.
    pub(super) fn check_backup(&mut self, backup: Backup) -> Result<bool, Violation> {
        let snapshot = match self.join(backup)? {
            Ok(snapshot) => snapshot,
            Err(_) if self.test.has_faults() => return Ok(false),
            Err(reason) => {
                let what = format!("no save was exact, even without faults: {reason}");
                return Err(unavailable(None, what));
            }
        };

        let plan = self.test.restore_plan();
        let mut target = Self::create(self.test, &plan, None)
            .map_err(|error| unavailable(None, error.to_string()))?;
        // The restore comes after the save, also on the wall clock.
        let elapsed =
            self.cluster.world.wall_time().duration_since(target.cluster.world.wall_time());
        target.check_restore(&snapshot, elapsed.unwrap_or_default()).map_err(|violation| {
            let what = format!("after a restore on {}: {}", plan.options.backend, violation.what);
            Violation { what, ..violation }
        })?;
        Ok(true)
    }

    fn check_restore(
        &mut self,
        snapshot: &ClusterSnapshot,
        skipped: Duration,
    ) -> Result<(), Violation> {
        self.converge()?;
        self.cluster.change(|world| world.skip(skipped));
        self.recover(snapshot)?;
        self.return_old_machine(snapshot)
    }
}
