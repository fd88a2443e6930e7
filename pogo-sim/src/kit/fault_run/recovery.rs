//! Interrupts a restore at a random step. Afterwards, the user's invariants hold or the cluster reports the restore.

use std::{error::Error, future::poll_fn, task::Poll};

use futures_util::future::{BoxFuture, FutureExt, maybe_done};
use pogo_core::{
    id::{ChildId, MemberName},
    node::{Listing, Status},
};
use pogo_runtime::{ClusterSnapshot, RestoreOptions, Supervisor, internal};

use super::{FaultRun, STEP_TIMEOUT, unavailable};
use crate::{
    invariant::Violation, keyed_random::Draws, kit::clients::until_exit, plan::Op, world::World,
};

pub(super) type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The largest number of interruptions of one recovery.
const INTERRUPTIONS: u64 = 3;
/// A restore of a few children waits for about this many responses, so some faults follow its end.
const STEPS: u64 = 40;

#[derive(Debug, Clone, Copy)]
enum Interruption {
    /// The caller drops the future.
    Cancellation,
    Crash,
    PowerFailure,
    /// The member is isolated, and continues the restore.
    Partition,
    /// The same, but the member then loses its disk.
    PartitionAndLostDisk,
}

impl Interruption {
    const ALL: [Self; 5] = [
        Self::Cancellation,
        Self::Crash,
        Self::PowerFailure,
        Self::Partition,
        Self::PartitionAndLostDisk,
    ];
}

impl FaultRun<'_> {
    /// Restores a snapshot into this empty cluster despite interruptions, and checks the invariants.
    pub(super) fn recover(&mut self, snapshot: &ClusterSnapshot) -> Result<(), Violation> {
        let mut faults = Vec::new();
        self.try_recover(snapshot, &mut faults).map_err(|violation| {
            faults.push(violation.what.clone());
            Violation { what: faults.join(", then "), ..violation }
        })
    }

    fn try_recover(
        &mut self,
        snapshot: &ClusterSnapshot,
        faults: &mut Vec<String>,
    ) -> Result<(), Violation> {
        let draws = Draws::new(self.test.seed);
        let count = if self.test.has_faults() { INTERRUPTIONS } else { 0 };

        for attempt in 0..count {
            let step = draws.below("recovery", "step", attempt, STEPS);
            let member = pick(&self.cluster.members(), draws.bits("recovery", "member", attempt));
            let fault = pick(&Interruption::ALL, draws.bits("recovery", "fault", attempt));
            let Some((member, fault)) = member.zip(fault) else { break };
            faults.push(format!("{fault:?} at step {step} on {member}"));

            let rest = self.begin_restore(&member, snapshot, step)?;
            let has_succeeded = self.interrupt(&member, fault, rest)?;
            self.cluster.change(World::heal_all);
            self.converge()?;

            let ids = stateful_children(snapshot);
            if !self.operate(move |it| needs_repetition(it, ids, has_succeeded))? {
                self.operate(reopen)?;
                return self.await_invariants();
            }
        }

        self.restore(snapshot)?;
        self.await_invariants()
    }

    /// Restores a snapshot without faults, and undoes the cordons and pauses that it has saved.
    pub(super) fn restore(&mut self, snapshot: &ClusterSnapshot) -> Result<(), Violation> {
        let snapshot = snapshot.clone();
        self.operate(async move |member: Supervisor<()>| {
            restore(member.clone(), snapshot).await?;
            if let Some(unfinished) = member.unfinished_restore().await? {
                return Err(unfinished.to_string().into());
            }
            reopen(member).await
        })
    }

    /// Runs a restore until it has waited `steps` times. Returns the rest, which yields whether it has succeeded.
    fn begin_restore(
        &mut self,
        name: &MemberName,
        snapshot: &ClusterSnapshot,
        mut steps: u64,
    ) -> Result<BoxFuture<'static, bool>, Violation> {
        let member = self.cluster.supervisor(name.as_str()).map_err(|it| failed(&it))?;
        let mut whole = Box::pin(maybe_done(restore(member.clone(), snapshot.clone())));

        let beginning = async move {
            poll_fn(|cx| {
                let Some(remaining) = steps.checked_sub(1) else { return Poll::Ready(()) };
                steps = remaining;
                let poll = whole.as_mut().poll(cx);
                // The last request is still in flight when the fault begins.
                if steps == 0 { Poll::Ready(()) } else { poll }
            })
            .await;
            Some(whole)
        };
        let begun = self.cluster.complete(beginning, STEP_TIMEOUT).map_err(|it| failed(&it))?;

        let rest = async move {
            let mut whole = begun?;
            until_exit(&member, whole.as_mut()).await;
            whole.as_mut().take_output()?.ok()
        };
        Ok(rest.map(|it| it.is_some()).boxed())
    }

    /// Injects the fault, and returns whether the restore has reported success.
    fn interrupt(
        &mut self,
        member: &MemberName,
        fault: Interruption,
        rest: BoxFuture<'static, bool>,
    ) -> Result<bool, Violation> {
        match fault {
            Interruption::Cancellation => return Ok(rest.now_or_never().unwrap_or_default()),
            Interruption::Crash => self.crash(member),
            Interruption::PowerFailure => {
                self.cluster.members().iter().for_each(|it| self.crash(it));
            }
            Interruption::Partition | Interruption::PartitionAndLostDisk => {
                self.cluster.change(|world| world.operate(Op::Cut(vec![[member.clone()].into()])));
            }
        }
        let has_succeeded = self.complete(rest)?;

        // A single voter has the only copy of the data.
        let has_other_disks = self.faults.options.quorum.is_some_and(|it| it.get() > 1);
        if matches!(fault, Interruption::PartitionAndLostDisk) && has_other_disks {
            self.crash(member);
            let lose_disk = Op::ReplaceDisk { member: member.clone(), is_empty: true };
            self.cluster.change(|world| world.operate(lose_disk));
        }
        Ok(has_succeeded)
    }

    pub(super) fn crash(&mut self, member: &MemberName) {
        let crash = Op::Crash { member: member.clone(), silent: false };
        self.cluster.change(|world| world.operate(crash));
    }

    /// Runs an operator's commands on a random member.
    pub(super) fn operate<T: Send + 'static, F: Future<Output = Outcome<T>> + Send>(
        &mut self,
        commands: impl FnOnce(Supervisor<()>) -> F + Send + 'static,
    ) -> Result<T, Violation> {
        let mut client = self.client();
        let outcome = self.complete(async move { commands(client.member().await).await })?;
        outcome.map_err(|it| failed(&*it))
    }
}

fn pick<T: Clone>(items: &[T], random: u64) -> Option<T> {
    let index = random.checked_rem(items.len() as u64)?;
    items.get(usize::try_from(index).ok()?).cloned()
}

fn failed(error: &dyn Error) -> Violation {
    unavailable(None, format!("the restore has failed: {error}"))
}

async fn restore(member: Supervisor<()>, snapshot: ClusterSnapshot) -> Outcome<()> {
    let report = member.restore_snapshot(&snapshot, RestoreOptions::default(), |_| {}).await?;
    if let Some(id) = report.recreated.first() {
        return Err(format!("{id} was created before its state was back").into());
    }
    Ok(())
}

fn stateful_children(snapshot: &ClusterSnapshot) -> Vec<ChildId> {
    let mut ids = Vec::new();
    drop(snapshot.clone().select(|id, _| {
        ids.push(id.clone());
        false
    }));

    ids.retain(|id| {
        internal::saved_child(snapshot, id).is_some_and(|it| it.saved_state().is_some())
    });
    ids
}

/// Returns whether an operator can see that the restore is incomplete.
async fn needs_repetition(
    member: Supervisor<()>,
    stateful: Vec<ChildId>,
    has_succeeded: bool,
) -> Outcome<bool> {
    let is_reported = member.unfinished_restore().await?.is_some();
    let saved = member.save_snapshot().await?.summary();
    if is_reported && (saved.exact || !saved.during_restore) {
        return Err("a save does not report that it is unfinished".into());
    }

    let is_empty = saved.children + saved.ended == 0 && !stateful.is_empty();
    if is_empty && !is_reported {
        for id in &stateful {
            if internal::stored_state(&member, id).await?.is_some() {
                return Err(format!("it has written the state of {id}, but is not reported").into());
            }
        }
    }

    let is_incomplete = is_reported || is_empty;
    if is_incomplete && has_succeeded {
        return Err("it is incomplete, although it has reported success".into());
    }
    Ok(is_incomplete)
}

/// Undoes the cordons and pauses of a snapshot.
async fn reopen(member: Supervisor<()>) -> Outcome<()> {
    for other in member.members().await? {
        member.uncordon(&other.id.name).await?;
    }

    for child in member.which_children(Listing::Global).await? {
        if child.status == Status::Paused {
            member.resume_child(&child.id).await?;
        }
    }
    Ok(())
}
