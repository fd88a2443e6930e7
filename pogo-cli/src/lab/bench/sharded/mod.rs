//! The `sharded` scenario: measures sharded entities on PostgreSQL beside children and plain SQL.
//!
//! Each comparison has clusters of its own, and only one cluster runs at a time.

mod callers;
mod cluster;
mod cpu;
mod neighbours;
mod outage;
mod server;
mod table;

use std::{iter::successors, time::Duration};

use pogo::ChildError;

use self::{
    cluster::{Cluster, Cost},
    server::Server,
    table::Table,
};
use super::{BenchArgs, BenchError, options::Part, trial::Plan};
use crate::{
    kinds::{entity_load::CALLERS, tally::Tallies},
    run_tracker::Ledger,
};

const DEFAULT_ROWS: u32 = 100_000;
/// The size of the large cluster and the number of its callers, relative to the others.
const GROWTH: u16 = 4;
const MAX_PHASE_TIME: Duration = Duration::from_secs(8);

struct Trial<'a> {
    plan: &'a Plan,
    server: &'a Server,
    number: u32,
    callers: u32,
    time: Duration,
    table: Table,
}

/// The costs of the calls to one home.
struct Costs {
    creation: Cost,
    wake: Cost,
    write: Cost,
    /// A write without concurrent calls.
    lone_write: Cost,
}

/// Runs all trials, and prints a table for each.
pub(super) async fn run(plan: &Plan, args: &BenchArgs) -> Result<(), BenchError> {
    let server = Server::open(&args.backend).await.map_err(failed("connection"))?;
    let callers = plan.callers.unwrap_or(CALLERS);
    let time = plan.looks.min(MAX_PHASE_TIME);
    let rows = args.rows.unwrap_or(DEFAULT_ROWS);

    for number in 1..=args.trials {
        let mut trial =
            Trial { plan, server: &server, number, callers, time, table: Table::new(number) };
        let outcome = Box::pin(trial.compare_all(rows, args.only)).await;
        trial.table.print(args.json)?;
        outcome?;
    }
    Ok(())
}

impl Trial<'_> {
    async fn compare_all(&mut self, rows: u32, only: Option<Part>) -> Result<(), BenchError> {
        let includes = |part| only.is_none_or(|only| only == part);

        // The idle phase is first, so that it includes no vacuum after the others.
        if includes(Part::Idle) {
            self.compare_idle().await.map_err(failed("idle"))?;
        }
        if includes(Part::Calls) {
            self.compare_calls().await.map_err(failed("calls"))?;
        }
        if includes(Part::Neighbours) {
            self.compare_neighbours().await.map_err(failed("neighbours"))?;
        }
        if includes(Part::Outage) {
            self.compare_outage(rows).await.map_err(failed("outage"))?;
        }
        if includes(Part::Joins) {
            self.compare_joins(rows).await.map_err(failed("joins"))?;
        }
        Ok(())
    }

    async fn start(&self, name: &str, tallies: Tallies, nodes: u16) -> Result<Cluster, ChildError> {
        let fleet = self.plan.fleet(&format!("{}-{name}", self.number), Ledger::default())?;
        Box::pin(Cluster::start(fleet, tallies, nodes, self.server.pid)).await
    }

    /// Returns the end of the name of the cluster that [`start`](Self::start) has started with `name`.
    fn cluster_suffix(&self, name: &str) -> String {
        format!("{}-{}-{name}", self.plan.run_id, self.number)
    }

    async fn compare_idle(&mut self) -> Result<(), ChildError> {
        let measure = async |name: &str, tallies| {
            let cluster = self.start(name, tallies, self.plan.nodes).await?;
            let idle = cluster.idle(self.time).await?;
            cluster.stop().await.map(|()| idle)
        };
        let empty = measure("empty", Tallies::Children).await?;
        let both = [measure("unused", Tallies::Unused).await?, empty];

        let against = "no sharded kind instead of 20";
        self.table.add("idle_cpu_percent_per_node", both.map(|it| it.agent_percent), against);
        self.table.add("idle_rss_mb_per_node", both.map(|it| it.agent_mb), against);
        self.table.add("idle_server_cpu_percent", both.map(|it| it.server_percent), against);
        Ok(())
    }

    async fn costs(&self, name: &str, tallies: Tallies) -> Result<Costs, ChildError> {
        let cluster = self.start(name, tallies, self.plan.nodes).await?;
        let costs = Costs {
            lone_write: cluster.writes(1, self.time).await?,
            write: cluster.writes(self.callers, self.time).await?,
            creation: cluster.wakes(self.callers, self.plan.children, 1).await?,
            wake: cluster.wakes(self.callers, self.plan.children, 2).await?,
        };
        cluster.stop().await.map(|()| costs)
    }

    async fn compare_calls(&mut self) -> Result<(), ChildError> {
        let rows = self.costs("rows", Tallies::Rows).await?;
        let plain = self.server.plain_wakes(self.callers, self.plan.children).await?;

        let large = self.start("large", Tallies::Rows, self.plan.nodes * GROWTH).await?;
        let write = large.writes(self.callers * u32::from(GROWTH), self.time).await?;
        large.stop().await?;

        let children = self.costs("children", Tallies::Children).await?;
        let both = [&rows, &children];

        let table = &mut self.table;
        table.add("cpu_us_per_creation", both.map(|it| it.creation.cpu_us), "children");
        table.add("cpu_us_per_wake", both.map(|it| it.wake.cpu_us), "children");
        table.add("cpu_us_per_write", both.map(|it| it.write.cpu_us), "children");
        table.add(
            "large_cpu_us_per_write",
            [write.cpu_us, rows.write.cpu_us],
            "a quarter of the agents and callers",
        );
        table.add("wakes_per_s", [rows.wake.per_second, plain], "SELECT and conditional UPDATE");

        table.add("creations_per_s", both.map(|it| it.creation.per_second), "children");
        table.add("writes_per_s", both.map(|it| it.write.per_second), "children");
        table.add("us_per_lone_write", both.map(|it| 1e6 / it.lone_write.per_second), "children");
        table.add("server_cpu_us_per_creation", both.map(|it| it.creation.server_us), "children");
        table.add("server_cpu_us_per_wake", both.map(|it| it.wake.server_us), "children");
        table.add(
            "server_cpu_us_per_lone_write",
            both.map(|it| it.lone_write.server_us),
            "children",
        );
        Ok(())
    }

    async fn compare_joins(&mut self, rows: u32) -> Result<(), ChildError> {
        let mut cluster = self.start("loaded", Tallies::Rows, self.plan.nodes).await?;
        let empty = cluster.joins(self.time).await?;

        self.server.load(&self.cluster_suffix("loaded"), rows).await?;
        let both = [cluster.joins(self.time).await?, empty];
        cluster.check_loaded(rows).await?;

        self.table.add("join_ms", both.map(|it| it.ms), "no rows");
        self.table.add("joined_rss_mb", both.map(|it| it.mb), "no rows");
        cluster.stop().await
    }
}

/// Returns a function that converts an error of the phase `name`. The server's message is only in the error's source.
fn failed(name: &str) -> impl FnOnce(ChildError) -> BenchError {
    move |error| {
        let sources = successors(error.source(), |&it| it.source()).map(ToString::to_string);
        let causes: Vec<_> = [error.to_string()].into_iter().chain(sources).collect();
        BenchError::Workload { name: name.to_owned(), reason: causes.join(": ") }
    }
}
