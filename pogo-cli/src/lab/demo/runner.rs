//! Runs the demo: starts the cluster and its workload, and kills and restarts members.

use std::{future::pending, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until},
};

use super::{
    DemoError,
    cluster::DemoCluster,
    event::{Event, Fallen, Killed, Millis, Up},
    workload::Workload,
};
use crate::{lab::local_cluster, run_tracker::Ledger};

/// A demo event and its time on the ledger's clock.
pub(crate) type TimedEvent = (Duration, Event);

/// The parameters of a demo.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) backend: String,
    pub(crate) members: Vec<String>,
    pub(crate) children: usize,
    /// The interval between kills, or `None` to never kill a member.
    pub(crate) kill_every: Option<Duration>,
    /// The duration of the demo, or `None` to run until interrupted.
    pub(crate) lasts: Option<Duration>,
}

/// Drives the demo cluster and emits events.
#[derive(Debug)]
pub(crate) struct Runner<C> {
    plan: Plan,
    cluster: C,
    ledger: Ledger,
    emit: mpsc::UnboundedSender<TimedEvent>,
}

/// The next step of the demo.
enum Next {
    /// Restart the members that are down, kill a member, or only check the workload.
    Act,
    /// The named member exited unexpectedly.
    Fallen(String),
    End,
}

/// How long a killed member stays down, capped at a third of the kill interval.
const DOWNTIME: Duration = Duration::from_secs(3);
/// Polling interval for detecting members that exited.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between checks of the workload if no member is killed.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl<C: DemoCluster> Runner<C> {
    pub(crate) const fn new(
        plan: Plan,
        cluster: C,
        ledger: Ledger,
        emit: mpsc::UnboundedSender<TimedEvent>,
    ) -> Self {
        Self { plan, cluster, ledger, emit }
    }

    /// Runs the demo until its duration has passed or `stop` becomes true.
    pub(crate) async fn run<W: Workload<C>>(
        mut self,
        settings: W::Settings,
        mut stop: watch::Receiver<bool>,
    ) -> Result<(), DemoError> {
        let mut workload = self.start::<W>(settings).await?;
        let end = self.plan.lasts.map(|lasts| Instant::now() + lasts);
        let mut victims = self.plan.members.clone().into_iter().cycle();
        let every = self.plan.kill_every;
        let away = every.map_or(DOWNTIME, |every| DOWNTIME.min(every / 3));
        let between = every.map_or(CHECK_INTERVAL, |it| it.saturating_sub(away));
        let mut down: Vec<String> = Vec::new();
        let mut rest = every.unwrap_or(CHECK_INTERVAL);
        loop {
            match self.next(rest, end, &mut stop).await {
                Next::End => break,
                Next::Fallen(member) => {
                    self.cluster.kill(&member).await?;
                    self.emit(Event::Fallen(Fallen { member: member.clone() }));
                    down.push(member);
                }
                Next::Act if down.is_empty() && every.is_some() => {
                    let Some(victim) = victims.next() else { break };
                    self.fail_over(&mut workload, &victim).await?;
                    down.push(victim);
                }
                Next::Act => {
                    for member in std::mem::take(&mut down) {
                        self.emit(Event::Restarting(member.clone()));
                        let after = Millis(self.cluster.start(&member).await?);
                        self.cluster.uncordon(&member).await?;
                        self.emit_up(&member, after);
                    }
                    if let Some(event) = workload.check().await {
                        self.emit(event);
                    }
                }
            }
            // Keep a killed member down for a while, so that the user can see where its children
            // went.
            rest = if down.is_empty() { between } else { away };
        }
        let summary = workload.finish(&self.plan).await;
        self.cluster.shutdown().await;
        self.emit(summary);
        Ok(())
    }

    /// Starts members and children, and waits until all of them run.
    async fn start<W: Workload<C>>(&mut self, settings: W::Settings) -> Result<W, DemoError> {
        let begun = self.ledger.now();
        self.cluster.start_all(&self.plan.members).await?;
        let after = Millis(self.ledger.now().saturating_sub(begun));
        for member in &self.plan.members {
            self.emit_up(member, after);
        }
        // Link to the dashboard of the member that will be killed last.
        let process = self.plan.members.last().and_then(|name| self.cluster.process(name));
        let dashboard = process.and_then(|process| local_cluster::dashboard_link(process.http));
        let (workload, ready) =
            W::start(settings, &mut self.cluster, &self.plan, dashboard).await?;
        self.emit(ready);
        Ok(workload)
    }

    /// Waits for the next scheduled step, an unexpected exit or the end of the demo.
    async fn next(
        &self,
        rest: Duration,
        end: Option<Instant>,
        stop: &mut watch::Receiver<bool>,
    ) -> Next {
        let fallen = async {
            loop {
                if let Some(member) = self.cluster.fallen() {
                    return member;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => Next::End,
            () = maybe(end.map(sleep_until)) => Next::End,
            () = sleep(rest) => Next::Act,
            member = fallen => Next::Fallen(member),
        }
    }

    /// Kills a member and measures the failover.
    async fn fail_over(
        &mut self,
        workload: &mut impl Workload<C>,
        victim: &str,
    ) -> Result<(), DemoError> {
        let children = workload.before_kill(victim).await;
        let killed_at = self.cluster.kill(victim).await?;
        self.emit_at(
            killed_at,
            Event::Killed(Killed { member: victim.to_owned(), children: children.len() }),
        );
        self.emit(workload.fail_over(victim, &children, killed_at).await);
        Ok(())
    }

    fn emit_up(&self, member: &str, after: Millis) {
        let process = self.cluster.process(member);
        self.emit(Event::Up(Up { member: member.to_owned(), after, process }));
    }

    fn emit(&self, event: Event) {
        self.emit_at(self.ledger.now(), event);
    }

    fn emit_at(&self, at: Duration, event: Event) {
        // The receiver is dropped only if the demo was interrupted.
        drop(self.emit.send((at, event)));
    }
}

/// Awaits `future`, or waits forever if it is `None`.
async fn maybe(future: Option<impl Future<Output = ()>>) {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}
