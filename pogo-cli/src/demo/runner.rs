//! Runs the demo: starts the cluster, kills and restarts members, and summarizes the results.
//!
//! All measurements come from the start and end times that the children record in the ledger, so
//! they do not depend on polling.

use std::{collections::BTreeSet, future::pending, time::Duration};

use pogo::ChildSpec;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    DemoError,
    cluster::DemoCluster,
    event::{Event, Failover, Fallen, Killed, Millis, Ready, Spread, Summary, Up},
    service_report::ServiceReport,
};
use crate::{
    kinds::service_monitor::{Board, Service, ServiceMonitor},
    run_tracker::Ledger,
};

/// A demo event and its time on the ledger's clock.
pub(crate) type TimedEvent = (Duration, Event);

/// The parameters of a demo.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) backend: String,
    pub(crate) members: Vec<String>,
    pub(crate) services: Vec<Service>,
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
    /// The monitors' probe results, if they run in this process.
    board: Option<Board>,
    children: BTreeSet<String>,
    failovers: Vec<Failover>,
    emit: mpsc::UnboundedSender<TimedEvent>,
}

/// The next step of the demo.
enum Next {
    /// Kill a member, or restart the members that are down.
    Act,
    /// The named member exited unexpectedly.
    Fallen(String),
    End,
}

/// How long a killed member stays down, capped at a third of the kill interval.
const DOWNTIME: Duration = Duration::from_secs(3);
/// Polling interval for detecting members that exited.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A child that is not running after this timeout counts as lost.
const LOST_AFTER: Duration = Duration::from_secs(30);

impl<C: DemoCluster> Runner<C> {
    pub(crate) fn new(
        plan: Plan,
        cluster: C,
        ledger: Ledger,
        board: Option<Board>,
        emit: mpsc::UnboundedSender<TimedEvent>,
    ) -> Self {
        let children = BTreeSet::new();
        let failovers = Vec::new();
        Self { plan, cluster, ledger, board, children, failovers, emit }
    }

    /// Runs the demo until its duration has passed or `stop` becomes true.
    pub(crate) async fn run(mut self, mut stop: watch::Receiver<bool>) -> Result<(), DemoError> {
        self.start().await?;
        let end = self.plan.lasts.map(|lasts| Instant::now() + lasts);
        let mut victims = self.plan.members.clone().into_iter().cycle();
        let every = self.plan.kill_every;
        let away = every.map_or(DOWNTIME, |every| DOWNTIME.min(every / 3));
        let mut down: Vec<String> = Vec::new();
        let mut rest = every;
        loop {
            match self.next(rest, end, &mut stop).await {
                Next::End => break,
                Next::Fallen(member) => {
                    self.cluster.kill(&member).await?;
                    self.emit(Event::Fallen(Fallen { member: member.clone() }));
                    down.push(member);
                }
                Next::Act if down.is_empty() => {
                    let Some(victim) = victims.next() else { break };
                    self.fail_over(&victim).await?;
                    down.push(victim);
                }
                Next::Act => {
                    for member in std::mem::take(&mut down) {
                        let after = Millis(self.cluster.start(&member).await?);
                        self.cluster.uncordon(&member).await?;
                        self.emit_up(&member, after);
                    }
                }
            }
            // Keep a killed member down for a while, so that the user can see where its children
            // went.
            let is_whole = down.is_empty();
            rest = if is_whole { every.map(|it| it.saturating_sub(away)) } else { Some(away) };
        }
        let summary = self.summary().await;
        self.cluster.shutdown().await;
        self.emit(Event::Summary(summary));
        Ok(())
    }

    /// Starts members and children, and waits until all of them run.
    async fn start(&mut self) -> Result<(), DemoError> {
        let begun = self.ledger.now();
        self.cluster.start_all(&self.plan.members).await?;
        let after = Millis(self.ledger.now().saturating_sub(begun));
        for member in &self.plan.members {
            self.emit_up(member, after);
        }
        let specs = specs(&self.plan.services, self.plan.children)?;
        self.children = specs.iter().map(|spec| spec.id.to_string()).collect();
        let begun = self.ledger.now();
        self.cluster.start_children(specs).await?;
        let all_running = self.ledger.all_running(&self.children);
        let Ok(standing) = timeout(LOST_AFTER, all_running).await else {
            let running = self.ledger.standing(&self.children).running;
            return Err(DemoError::NotRunning { running, children: self.children.len() });
        };
        // Link to the dashboard of the member that will be killed last.
        let process = self.plan.members.last().and_then(|name| self.cluster.process(name));
        self.emit(Event::Ready(Ready {
            dashboard: process.map(|process| format!("http://{}", process.http)),
            backend: self.plan.backend.clone(),
            nodes: self.plan.members.len(),
            services: self.plan.services.len(),
            children: self.children.len(),
            all_running: Millis(standing.last_began_at.saturating_sub(begun)),
        }));
        Ok(())
    }

    /// Waits for the next scheduled step, an unexpected exit or the end of the demo.
    async fn next(
        &self,
        rest: Option<Duration>,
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
            () = maybe(rest.map(sleep)) => Next::Act,
            member = fallen => Next::Fallen(member),
        }
    }

    /// Kills a member and measures the failover.
    async fn fail_over(&mut self, victim: &str) -> Result<(), DemoError> {
        let ledger = self.ledger.clone();
        let overlaps = ledger.overlaps();
        let children = ledger.by_member().remove(victim).unwrap_or_default();
        let killed_at = self.cluster.kill(victim).await?;
        self.emit_at(
            killed_at,
            Event::Killed(Killed { member: victim.to_owned(), children: children.len() }),
        );
        let taken_over = timeout(LOST_AFTER, ledger.all_running(&self.children)).await.is_ok();
        let standing = ledger.standing(&children);
        let since = |at: Duration| Millis(at.saturating_sub(killed_at));
        let failover = Failover {
            member: victim.to_owned(),
            children: children.len(),
            detected: (standing.running > 0).then_some(since(standing.first_began_at)),
            all_running: taken_over.then_some(since(standing.last_began_at)),
            longest_gap: Millis(standing.longest_gap),
            lost: self.children.len() - ledger.standing(&self.children).running,
            duplicates: ledger.overlaps() - overlaps,
        };
        self.failovers.push(failover.clone());
        self.emit(Event::Failover(failover));
        Ok(())
    }

    /// Waits for moves in progress, then summarizes the demo.
    async fn summary(&self) -> Summary {
        let ledger = &self.ledger;
        let elapsed = Millis(ledger.now());
        // A moving child counts as lost only if it does not start before the timeout.
        drop(timeout(LOST_AFTER, ledger.all_running(&self.children)).await);
        let running = ledger.standing(&self.children).running;
        let times: Vec<_> = self.failovers.iter().filter_map(|f| f.all_running).collect();
        let spread = Spread::of(&times);
        let services =
            self.board.as_ref().map(|board| ServiceReport::all(&self.plan.services, board));
        Summary {
            elapsed,
            nodes: self.plan.members.len(),
            children: self.children.len(),
            running,
            lost: self.children.len() - running,
            duplicates: ledger.overlaps(),
            kills: self.failovers.len(),
            failover_median: spread.map(|spread| spread.median),
            failover_max: spread.map(|spread| spread.longest),
            longest_gap: self.failovers.iter().map(|f| f.longest_gap).max().unwrap_or_default(),
            probes: services.as_ref().map(|all| all.iter().map(|service| service.probes).sum()),
            services,
        }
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

/// Builds `children` monitor specs, assigned to the services round-robin.
fn specs(services: &[Service], children: usize) -> Result<Vec<ChildSpec>, DemoError> {
    let monitors = services.iter().cycle().zip(0..children);
    monitors
        .map(|(service, at)| {
            let name = match at / services.len() {
                0 => service.name().to_owned(),
                more => format!("{}/{}", service.name(), more + 1),
            };
            Ok(ChildSpec::new::<ServiceMonitor>(name, service)?)
        })
        .collect()
}

/// Awaits `future`, or waits forever if it is `None`.
async fn maybe(future: Option<impl Future<Output = ()>>) {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::service_monitor::Target;

    #[test]
    fn monitors_are_assigned_to_services_round_robin() {
        let services = ["web", "db"]
            .map(|name| Service::new(name, Target::tcp("127.0.0.1:80").unwrap()).unwrap());
        let ids = |children| {
            let specs = specs(&services, children).unwrap();
            specs.iter().map(|spec| spec.id.to_string()).collect::<Vec<_>>()
        };
        let ids = [1, 2, 5].map(ids);
        assert_eq!(ids[0], ["service_monitor/web"]);
        assert_eq!(ids[1], ["service_monitor/web", "service_monitor/db"]);
        assert_eq!(
            ids[2][2..],
            ["service_monitor/web/2", "service_monitor/db/2", "service_monitor/web/3"]
        );
    }
}
