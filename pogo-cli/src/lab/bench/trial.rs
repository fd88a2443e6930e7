//! Runs one trial of a benchmark scenario.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, Instant},
};

use futures_util::future::{OptionFuture, try_join_all};
use pogo::{
    Args, ChildId, ChildSpec,
    backend::placement::{Candidate, ChildKey, MaxLoad, owner},
    child::Kind,
    cluster::MemberName,
    error::SpecError,
};
use tokio::time::{sleep, timeout};

use super::{
    BenchError,
    options::Scenario,
    report::{Measurements, ms, rounded},
    traffic::Meter,
};
use crate::{
    lab::local_cluster::{Fleet, Member, Template, Usage},
    run_tracker::{Ledger, Totals},
};

/// The parameters shared by all trials.
#[derive(Debug)]
pub(super) struct Plan {
    /// The pogo binary that runs the agents.
    pub(super) program: PathBuf,
    pub(super) scenario: Scenario,
    /// The backend URL, for direct writes to the store.
    #[cfg(any(feature = "etcd", feature = "redis"))]
    pub(super) backend: String,
    pub(super) template: Template,
    pub(super) nodes: u16,
    pub(super) children: u32,
    /// The size of each child's state in the `rolling` and `entities` scenarios.
    pub(super) state_bytes: Option<u32>,
    /// The number of concurrent callers in the `entities` scenario.
    pub(super) callers: Option<u32>,
    pub(super) looks: Duration,
    pub(super) max_load: Option<MaxLoad>,
    /// The source of traffic counters for the `idle` and `entities` scenarios.
    pub(super) meter: Option<Meter>,
    /// A timestamp that makes cluster names unique across benchmark runs.
    pub(super) run_id: u128,
}

/// One trial's cluster.
#[derive(Debug)]
pub(super) struct Trial {
    pub(super) names: Vec<String>,
    pub(super) fleet: Fleet,
    pub(super) ledger: Ledger,
    specs: Vec<ChildSpec>,
    max_load: Option<MaxLoad>,
    pub(super) children: BTreeSet<String>,
}

/// A child that is not running after this timeout counts as lost.
const LOST_AFTER: Duration = Duration::from_secs(60);
/// A cluster in which no run begins for this long has settled.
pub(super) const QUIET: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// In larger clusters, one agent is polled until it lists all children before the rest are polled.
const MAX_POLLED_AT_ONCE: usize = 5;
/// Number of samples taken of the time to list all children.
const LIST_SAMPLES: usize = 5;

impl Plan {
    /// Runs the trial with the given number.
    pub(super) async fn run(&self, number: u32) -> Result<Measurements, BenchError> {
        let ledger = Ledger::default();
        let mut fleet = self.fleet(&number.to_string(), ledger.clone())?;
        let is_stateful = matches!(self.scenario, Scenario::Rolling | Scenario::Entities);
        fleet.flags.extend(is_stateful.then(|| "--counters".to_owned()));
        let names: Vec<_> = (1..=self.nodes).map(|n| format!("pogo-{n}")).collect();
        if self.scenario == Scenario::Entities {
            let results = Box::pin(self.entities(&mut fleet, &names)).await?;
            fleet.kill_all().await?;
            let fleet = self.fleet(&format!("{number}-wallets"), ledger)?;
            let wallets = Box::pin(self.wallets(fleet, &names)).await?;
            return Ok(Measurements { wallets: Some(wallets), ..results });
        }
        let kind = if is_stateful { "counter" } else { "idle" };
        let specs = specs(kind, self.children, self.state_bytes)?;
        let children = specs.iter().map(|spec| spec.id.to_string()).collect();
        let mut trial = Trial { names, fleet, ledger, specs, max_load: self.max_load, children };
        let results = match self.scenario {
            Scenario::Start => trial.start().await,
            Scenario::Failover => trial.fail_over(number).await,
            Scenario::Join => trial.join().await,
            Scenario::Idle => trial.idle(self.looks, self.meter.as_ref()).await,
            Scenario::Acknowledged => trial.acknowledged(number).await,
            Scenario::Heal => trial.heal(number).await,
            Scenario::Rolling => trial.rolling().await,
            // `entities` has returned above, and `sharded` gets here only in a build without PostgreSQL.
            Scenario::Entities | Scenario::Sharded => Err(BenchError::Sharded),
        }?;
        trial.fleet.read_spans()?;
        let results = Measurements {
            lost: Some(trial.children.len() - trial.ledger.standing(&trial.children).running),
            duplicates: results.duplicates.or_else(|| Some(trial.ledger.overlaps())),
            ..results
        };
        trial.fleet.kill_all().await?;
        Ok(results)
    }

    /// Returns an empty fleet for a new cluster, whose name ends with `suffix`.
    pub(super) fn fleet(&self, suffix: &str, ledger: Ledger) -> Result<Fleet, BenchError> {
        let template = self.template.apart(&format!("{}-{suffix}", self.run_id));
        let mut fleet = Fleet::of(self.program.clone(), template, ledger)?;
        fleet.flags.extend(self.max_load.map(|bound| format!("--max-load={bound}")));
        Ok(fleet)
    }
}

impl Trial {
    async fn start(&mut self) -> Result<Measurements, BenchError> {
        let (begun, visible_at) = self.start_cluster(self.names.len()).await?;
        let all_running = self.ledger.standing(&self.children).last_began_at.checked_sub(begun);
        let list_ms = match self.fleet.members().first() {
            Some(member) => Some(list_ms(member).await?),
            None => None,
        };
        Ok(Measurements {
            all_running_ms: all_running.map(ms),
            all_visible_ms: Some(ms(visible_at.saturating_sub(begun))),
            list_ms,
            ..Measurements::default()
        })
    }

    async fn fail_over(&mut self, number: u32) -> Result<Measurements, BenchError> {
        self.start_cluster(self.names.len()).await?;
        self.settle().await;
        let victim = self.victim(number);
        self.kill_and_measure(&victim, self.children_of(&victim)).await
    }

    async fn acknowledged(&mut self, number: u32) -> Result<Measurements, BenchError> {
        self.fleet.start_all(&self.names).await?;
        let victim = self.victim(number);
        let member = self.fleet.member(&victim).ok_or(BenchError::NoMember)?;
        member.client.start_children(&self.specs).await?;
        // Other agents may still be starting children for the first time, so omit the restart time.
        Ok(Measurements { restarting_ms: None, ..self.kill_and_measure(&victim, 0).await? })
    }

    /// Kills `victim`, which runs at least `orphans` children, and measures the failover.
    async fn kill_and_measure(
        &mut self,
        victim: &str,
        orphans: usize,
    ) -> Result<Measurements, BenchError> {
        let written = self.fleet.spans_written()?;
        self.fleet.hold_spans(true);
        let killed = self.fleet.kill(victim).await?.ok_or(BenchError::NoMember)?;
        let killed_at = self.ledger.at(killed.at);
        self.until_written(written + orphans).await?;
        self.catch_up()?;
        let came_back = timeout(LOST_AFTER, self.ledger.all_running(&self.children)).await.is_ok();
        let restarts = self.ledger.changes_since(killed_at);
        self.settle().await;
        let since = |at: Duration| ms(at.saturating_sub(killed_at));
        let was_needed = !restarts.began.is_empty();
        let all_back = was_needed && came_back;
        let restarting = restarts.last_began_at.saturating_sub(restarts.first_began_at);
        Ok(Measurements {
            detected_ms: was_needed.then_some(since(restarts.first_began_at)),
            all_running_ms: all_back.then_some(since(restarts.last_began_at)),
            restarting_ms: all_back.then_some(ms(restarting)),
            max_gap_ms: Some(ms(restarts.longest_gap)),
            ..Measurements::default()
        })
    }

    async fn join(&mut self) -> Result<Measurements, BenchError> {
        self.start_cluster(self.names.len() - 1).await?;
        self.settle().await;
        let newcomer = self.names.last().cloned().unwrap_or_default();
        let expected = match self.load_limits() {
            Some((least, most)) => {
                let excess = self.names.iter().map(|it| self.children_of(it).saturating_sub(most));
                least.max(excess.sum())
            }
            None => placed_on(&newcomer, &self.names, &self.children)?,
        };
        let begun = self.ledger.now();
        let written = self.fleet.spans_written()?;
        self.fleet.hold_spans(true);
        self.fleet.start(&newcomer).await?;
        // Each moved child writes two records: an end and a start.
        self.until_written(written + 2 * expected).await?;
        self.catch_up()?;
        drop(timeout(LOST_AFTER, self.ledger.all_running(&self.children)).await);
        self.settle().await;
        let changes = self.ledger.changes_since(begun);
        Ok(Measurements {
            all_running_ms: Some(ms(changes.last_began_at.saturating_sub(begun))),
            moved: Some(changes.began.len()),
            moved_minimum: Some(expected),
            max_gap_ms: Some(ms(changes.longest_gap)),
            ..Measurements::default()
        })
    }

    async fn heal(&mut self, number: u32) -> Result<Measurements, BenchError> {
        self.start_cluster(self.names.len()).await?;
        self.settle().await;
        let name = self.victim(number);
        let children = self.children.len();
        let doubled = self.children_of(&name);
        self.fleet.freeze(&name, true)?;
        if !self.until(|runs| runs.open >= children + doubled).await? {
            return Err(BenchError::NotTakenOver { name });
        }
        self.settle().await;
        let begun = self.ledger.now();
        self.fleet.freeze(&name, false)?;
        let is_healed = self.until(|runs| runs.open <= children).await?;
        self.settle().await;
        let runs = self.ledger.totals();
        let left = runs.open.saturating_sub(self.ledger.standing(&self.children).running);
        Ok(Measurements {
            doubled: Some(doubled),
            healed_ms: (is_healed && doubled > 0)
                .then(|| ms(runs.changed_at.saturating_sub(begun))),
            duplicates: Some(left as u64 + self.ledger.overlaps().saturating_sub(doubled as u64)),
            max_gap_ms: Some(ms(self.ledger.changes_since(begun).longest_gap)),
            ..Measurements::default()
        })
    }

    async fn idle(
        &mut self,
        looks: Duration,
        meter: Option<&Meter>,
    ) -> Result<Measurements, BenchError> {
        self.start_cluster(self.names.len()).await?;
        self.settle().await;
        let members = self.fleet.members();
        let read = || OptionFuture::from(meter.map(|it| it.read(&members)));
        let earlier = read().await.transpose()?;
        let used = self.used()?;
        let begun = Instant::now();
        sleep(looks).await;
        let now_used = self.used()?;
        let took = begun.elapsed().as_secs_f64();
        let traffic = read().await.transpose()?.zip(earlier).map(|(now, then)| now.since(then));
        let agents = f64::from(u32::try_from(self.names.len()).unwrap_or(u32::MAX));
        let per_s = |count: f64| rounded(count / took / agents);
        let cpu = (now_used.cpu.saturating_sub(used.cpu)).as_secs_f64();
        Ok(Measurements {
            cpu_percent_per_node: Some(rounded(cpu / took / agents * 100.0)),
            rss_mb_per_node: Some(rounded(float(now_used.resident) / agents / 1e6)),
            bytes_per_s_per_node: traffic.map(|it| per_s(it.sent)),
            received_bytes_per_s_per_node: traffic.map(|it| per_s(it.received)),
            messages_per_s_per_node: traffic.and_then(|it| it.messages).map(per_s),
            ..Measurements::default()
        })
    }

    /// Starts `agents` agents and all children. Returns when the request was sent and when every
    /// agent listed all children as running.
    pub(super) async fn start_cluster(
        &mut self,
        agents: usize,
    ) -> Result<(Duration, Duration), BenchError> {
        let names: Vec<_> = self.names.iter().take(agents).cloned().collect();
        self.fleet.start_all(&names).await?;
        let members = self.fleet.members();
        let first = members.first().ok_or(BenchError::NoMember)?;
        self.fleet.hold_spans(true);
        let begun = self.ledger.now();
        first.client.start_children(&self.specs).await?;
        if !self.until_written(self.children.len()).await? {
            self.fleet.read_spans()?;
            let running = self.ledger.standing(&self.children).running;
            return Err(BenchError::NotRunning { running, children: self.children.len() });
        }
        let visible_at = self.all_visible().await?;
        self.catch_up()?;
        Ok((begun, visible_at))
    }

    /// Waits until the agents have written `spans` records, without parsing them. Returns `false`
    /// on timeout.
    async fn until_written(&self, spans: usize) -> Result<bool, BenchError> {
        in_time(|| Ok(self.fleet.spans_written()? >= spans)).await
    }

    /// Resumes parsing span records after a timed section.
    fn catch_up(&self) -> Result<(), BenchError> {
        self.fleet.hold_spans(false);
        Ok(self.fleet.read_spans()?)
    }

    /// Waits until every agent lists every child as running; returns when the last one did.
    async fn all_visible(&self) -> Result<Duration, BenchError> {
        let members = self.fleet.members();
        // Polling many agents at once would take CPU time from the work being measured.
        if let Some(first) = members.first().filter(|_| members.len() > MAX_POLLED_AT_ONCE) {
            self.visible_at(first).await?;
        }
        let seen = members.iter().map(|member| self.visible_at(member));
        let seen = try_join_all(seen).await?;
        Ok(seen.into_iter().max().unwrap_or_default())
    }

    async fn visible_at(&self, member: &Member) -> Result<Duration, BenchError> {
        let deadline = Instant::now() + LOST_AFTER;
        loop {
            let asked = Instant::now();
            let count = member.client.count().await?;
            if count.running == self.children.len() {
                return Ok(self.ledger.at(Duration::from_nanos(count.at_ns)));
            }
            if Instant::now() > deadline {
                let name = member.name.clone();
                let running = count.running;
                return Err(BenchError::NotVisible { name, running });
            }
            // Wait at least as long as the request took, so that polling cannot saturate the agent.
            sleep(POLL_INTERVAL.max(asked.elapsed())).await;
        }
    }

    /// Waits until the run totals satisfy `holds`. Returns `false` on timeout.
    async fn until(&self, holds: impl Fn(Totals) -> bool) -> Result<bool, BenchError> {
        in_time(|| {
            self.fleet.read_spans()?;
            Ok(holds(self.ledger.totals()))
        })
        .await
    }

    /// Waits until no run has started or ended for [`QUIET`].
    pub(super) async fn settle(&self) {
        while let Some(rest) =
            (self.ledger.totals().changed_at + QUIET).checked_sub(self.ledger.now())
        {
            sleep(rest).await;
        }
    }

    pub(super) fn children_of(&self, agent: &str) -> usize {
        self.ledger.by_member().get(agent).map_or(0, BTreeSet::len)
    }

    /// Returns the lower and upper limit of each agent's load, if there is a bound.
    pub(super) fn load_limits(&self) -> Option<(usize, usize)> {
        let bound = self.max_load?;
        let children = self.children.len();
        let agents = self.names.len() as u64;
        Some((bound.lower_limit(children, 1, agents), bound.upper_limit(children, 1, agents)))
    }

    /// Picks the agent to kill or freeze in trial `number`, round-robin.
    fn victim(&self, number: u32) -> String {
        let index = usize::try_from(number).unwrap_or_default() % self.names.len().max(1);
        self.names.get(index).cloned().unwrap_or_default()
    }

    fn used(&self) -> Result<Usage, BenchError> {
        let mut all = Usage { cpu: Duration::ZERO, resident: 0 };
        for member in self.fleet.members() {
            let usage = Usage::of(member.pid)?;
            all.cpu += usage.cpu;
            all.resident += usage.resident;
        }
        Ok(all)
    }
}

/// Polls until `holds` returns `true`. Returns `false` after [`LOST_AFTER`].
pub(super) async fn in_time(
    holds: impl Fn() -> Result<bool, BenchError>,
) -> Result<bool, BenchError> {
    let deadline = Instant::now() + LOST_AFTER;
    while !holds()? {
        if Instant::now() > deadline {
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}

async fn list_ms(member: &Member) -> Result<f64, BenchError> {
    let mut times = Vec::new();
    for _ in 0..LIST_SAMPLES {
        times.push(member.client.count().await?.list_ms);
    }
    times.sort_unstable_by(f64::total_cmp);
    let middle = times.get(LIST_SAMPLES / 2).copied().unwrap_or_default();
    Ok(ms(Duration::try_from_secs_f64(middle / 1e3).unwrap_or_default()))
}

fn specs(name: &str, children: u32, state_bytes: Option<u32>) -> Result<Vec<ChildSpec>, SpecError> {
    let kind = Kind::new(name)?;
    let args = Args::new(&state_bytes)?;
    let id = |n| ChildId::new(format!("{name}/{n}"));
    let spec = |n| Ok(ChildSpec::of_kind(id(n)?, kind.clone(), args.clone()));
    (1..=children).map(spec).collect()
}

/// Counts the children that placement assigns to `newcomer` in a cluster of `names`.
fn placed_on(
    newcomer: &str,
    names: &[String],
    children: &BTreeSet<String>,
) -> Result<usize, BenchError> {
    let names: Vec<_> =
        names.iter().map(|name| MemberName::new(name.as_str())).collect::<Result<_, _>>()?;
    let candidates: Vec<_> = names.iter().map(|name| Candidate::new(name, 1)).collect();
    let owned = |child: &&String| {
        owner(ChildKey::new(child), &candidates).is_some_and(|it| it.name().as_str() == newcomer)
    };
    Ok(children.iter().filter(owned).count())
}

#[expect(clippy::cast_precision_loss, reason = "no machine has so much memory")]
pub(super) const fn float(bytes: u64) -> f64 {
    bytes as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_member_gets_a_fair_share() {
        let names = ["pogo-1", "pogo-2", "pogo-3"].map(str::to_owned);
        let children =
            specs("idle", 1000, None).unwrap().iter().map(|spec| spec.id.to_string()).collect();
        let due = |name| placed_on(name, &names, &children).unwrap();
        assert_eq!(due("pogo-1") + due("pogo-2") + due("pogo-3"), 1000);
        assert!((250..420).contains(&due("pogo-3")), "{}", due("pogo-3"));
    }
}
