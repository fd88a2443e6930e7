//! The default workload of the demo: service monitors.
//!
//! All measurements come from the start and end times that the children record in the ledger, so
//! they do not depend on polling.

use std::{collections::BTreeSet, time::Duration};

use pogo::ChildSpec;
use tokio::time::timeout;

use super::{
    DemoError,
    cluster::DemoCluster,
    event::{Event, Failover, Millis, Ready, Spread, Summary},
    runner::Plan,
    service_report::ServiceReport,
    view::Frame,
    workload::{LOST_AFTER, Workload},
};
use crate::{
    kinds::service_monitor::{Board, Service, ServiceMonitor},
    run_tracker::Ledger,
};

/// The services to monitor, and the sources of the measurements.
#[derive(Debug, Clone)]
pub(crate) struct MonitorSettings {
    pub(crate) services: Vec<Service>,
    pub(crate) ledger: Ledger,
    /// The monitors' probe results, if they run in this process.
    pub(crate) board: Option<Board>,
}

impl MonitorSettings {
    /// Samples the values for a redraw of a demo with this many `children`.
    pub(crate) fn frame(&self, children: usize) -> Frame {
        Frame {
            at: self.ledger.now(),
            children,
            by_member: self.ledger.by_member(),
            duplicates: self.ledger.overlaps(),
            services: self.reports(),
            wallets: None,
        }
    }

    fn reports(&self) -> Option<Vec<ServiceReport>> {
        self.board.as_ref().map(|board| ServiceReport::all(&self.services, board))
    }
}

/// The running monitors.
#[derive(Debug)]
pub(crate) struct Monitors {
    settings: MonitorSettings,
    children: BTreeSet<String>,
    failovers: Vec<Failover>,
    overlaps_before_kill: u64,
}

impl<C: DemoCluster> Workload<C> for Monitors {
    type Settings = MonitorSettings;

    async fn start(
        settings: MonitorSettings,
        cluster: &mut C,
        plan: &Plan,
        dashboard: Option<String>,
    ) -> Result<(Self, Event), DemoError> {
        let ledger = &settings.ledger;
        let specs = specs(&settings.services, plan.children)?;
        let children: BTreeSet<_> = specs.iter().map(|spec| spec.id.to_string()).collect();
        let begun = ledger.now();
        cluster.start_children(specs).await?;
        let Ok(standing) = timeout(LOST_AFTER, ledger.all_running(&children)).await else {
            let running = ledger.standing(&children).running;
            return Err(DemoError::NotRunning { running, children: children.len() });
        };
        let ready = Event::Ready(Ready {
            dashboard,
            backend: plan.backend.clone(),
            nodes: plan.members.len(),
            services: settings.services.len(),
            children: children.len(),
            all_running: Millis(standing.last_began_at.saturating_sub(begun)),
        });
        Ok((Self { settings, children, failovers: Vec::new(), overlaps_before_kill: 0 }, ready))
    }

    async fn before_kill(&mut self, victim: &str) -> BTreeSet<String> {
        self.overlaps_before_kill = self.settings.ledger.overlaps();
        self.settings.ledger.by_member().remove(victim).unwrap_or_default()
    }

    async fn fail_over(
        &mut self,
        victim: &str,
        children: &BTreeSet<String>,
        killed_at: Duration,
    ) -> Event {
        let ledger = &self.settings.ledger;
        let taken_over = timeout(LOST_AFTER, ledger.all_running(&self.children)).await.is_ok();
        let standing = ledger.standing(children);
        let since = |at: Duration| Millis(at.saturating_sub(killed_at));
        let failover = Failover {
            member: victim.to_owned(),
            children: children.len(),
            detected: (standing.running > 0).then_some(since(standing.first_began_at)),
            all_running: taken_over.then_some(since(standing.last_began_at)),
            longest_gap: Millis(standing.longest_gap),
            lost: self.children.len() - ledger.standing(&self.children).running,
            duplicates: ledger.overlaps() - self.overlaps_before_kill,
        };
        self.failovers.push(failover.clone());
        Event::Failover(failover)
    }

    async fn check(&mut self) -> Option<Event> {
        None
    }

    async fn finish(self, plan: &Plan) -> Event {
        let ledger = &self.settings.ledger;
        let elapsed = Millis(ledger.now());
        // A moving child counts as lost only if it does not start before the timeout.
        drop(timeout(LOST_AFTER, ledger.all_running(&self.children)).await);
        let running = ledger.standing(&self.children).running;
        let times: Vec<_> = self.failovers.iter().filter_map(|f| f.all_running).collect();
        let spread = Spread::of(&times);
        let services = self.settings.reports();
        Event::Summary(Summary {
            elapsed,
            nodes: plan.members.len(),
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
        })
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
