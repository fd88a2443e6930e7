//! Loses a cluster with voters, restores it, and then starts one of its old machines (R42).

use std::time::Duration;

use pogo_core::id::MemberName;
use pogo_runtime::{ClusterSnapshot, Supervisor, internal};

use super::{FaultRun, recovery::Outcome, unavailable};
use crate::{invariant::Violation, keyed_random::Draws, plan::Op};

/// The deploy record that only the lost cluster has. The user's invariants would also hold after a complete rollback.
const WITNESS: usize = 0;

impl FaultRun<'_> {
    /// Does nothing unless this cluster has several voters, and the seed selects the fault.
    pub(super) fn return_old_machine(
        &mut self,
        snapshot: &ClusterSnapshot,
    ) -> Result<(), Violation> {
        let is_selected = self.test.has_faults()
            && self.faults.options.quorum.is_some_and(|it| it.get() > 1)
            && Draws::new(self.test.seed).chance("old machine", "returns", 0, 600);

        // The last member is never the only seed of the others.
        let members = self.cluster.members();
        let Some((old, others)) = members.split_last().filter(|_| is_selected) else {
            return Ok(());
        };

        self.restore_without(old, others, snapshot)
            .and_then(|()| self.readmit(old, others))
            .map_err(|violation| Violation {
                what: format!("with the old machine {old}: {}", violation.what),
                ..violation
            })
    }

    fn restore_without(
        &mut self,
        old: &MemberName,
        others: &[MemberName],
        snapshot: &ClusterSnapshot,
    ) -> Result<(), Violation> {
        self.operate(write_witness)?;
        self.cluster.advance(self.faults.options.detection);

        self.crash(old);
        for member in others {
            self.crash(member);
            self.inject(Op::ReplaceDisk { member: member.clone(), is_empty: true });
        }
        for member in others {
            self.inject(Op::Boot(member.clone()));
        }

        self.await_voters(others.len())?;
        self.restore(snapshot)
    }

    /// Starts the old machine with its disk, and later with an empty or cloned one.
    fn readmit(&mut self, old: &MemberName, others: &[MemberName]) -> Result<(), Violation> {
        let draws = Draws::new(self.test.seed);
        let time =
            |purpose, most| Duration::from_millis(draws.below("old machine", purpose, 0, most));
        let Some(voter) = others.last() else { return Ok(()) };

        self.cluster.advance(time("absence", 2_000));
        self.inject(Op::Boot(old.clone()));
        if draws.chance("old machine", "restart of a voter", 0, 500) {
            self.crash(voter);
            self.inject(Op::Boot(voter.clone()));
        }
        self.cluster.advance(time("presence", 30_000));

        self.crash(old);
        self.inject(if draws.chance("old machine", "clone", 0, 500) {
            Op::CloneDisk { from: voter.clone(), to: old.clone() }
        } else {
            Op::ReplaceDisk { member: old.clone(), is_empty: true }
        });
        self.converge()?;
        self.await_voters(others.len() + 1)?;

        self.operate(check_witness)?;
        self.await_invariants()
    }

    fn await_voters(&mut self, count: usize) -> Result<(), Violation> {
        self.eventually(|run| {
            let health = run.operate(async |it: Supervisor<()>| Ok(it.metrics().await?.quorum))?;
            if health.as_ref().is_some_and(|it| it.usable == count) {
                return Ok(());
            }
            Err(unavailable(None, format!("fewer than {count} voters are usable: {health:?}")))
        })
    }

    fn inject(&mut self, op: Op) {
        self.cluster.change(|world| world.operate(op));
    }
}

async fn write_witness(member: Supervisor<()>) -> Outcome<()> {
    internal::replace_deploy_record(&member, WITNESS, None, Some("lost".into())).await?;
    Ok(())
}

async fn check_witness(member: Supervisor<()>) -> Outcome<()> {
    if internal::deploy_record(&member, WITNESS).await?.is_some() {
        return Err("the records of the lost cluster have returned".into());
    }
    Ok(())
}
