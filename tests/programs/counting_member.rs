//! A member process that hosts counters, for testing calls during kills, drains and partitions.
//!
//! Arguments: backend URL, member name, mode (`strict` or a quorum size), and optionally a
//! directory and the number of calling members.
//!
//! With the optional arguments, it starts 100 counters and calls them until the file `stop` appears
//! in the directory. It then writes a report there and verifies the counters against all members'
//! reports. It prints `takes part`, `has begun to call_counters` and `counted:` with the totals, or exits
//! with an error.

use std::{
    collections::BTreeMap,
    error::Error,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use pogo::{
    CallError, Callable, Child, ChildContext, ChildId, ChildSpec, Exclusivity, Exit, Shutdown,
    Supervisor,
};
use serde_json::{Value, json};
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval},
};

const COUNTERS: u64 = 100;
/// Shutdown grace period of a counter. In quorum mode it also delays the successor.
const GRACE: Shutdown = Shutdown::Grace(Duration::from_millis(500));
/// Call timeout, longer than a failover.
const TIMEOUT: Duration = Duration::from_secs(8);
/// How far a call may overrun its timeout on a busy machine.
const SLACK: Duration = Duration::from_secs(2);
/// Number of concurrent caller tasks per member.
const CALLERS: u64 = 4;
const CALL_INTERVAL: Duration = Duration::from_millis(15);
/// Timeout for waiting on other members.
const WITHIN: Duration = Duration::from_secs(60);

type Failure = Box<dyn Error + Send + Sync>;

/// A counter that replies after its new value is checkpointed.
struct Counter;

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = ();
    type State = u64;

    async fn run(&self, (): (), cx: ChildContext<u64>) -> Exit {
        let mut sum = cx.inherited()?.unwrap_or(0);
        cx.ready();
        loop {
            tokio::select! {
                Some((add, reply)) = cx.next_request::<Self>() => {
                    sum += add;
                    // If the checkpoint fails, send no reply, so the caller treats the outcome as
                    // unknown.
                    if add == 0 || cx.checkpoint(&sum).await.is_ok() {
                        reply.send(sum);
                    }
                }
                _ = cx.stopping() => return Ok(cx.hand_over(&sum)?),
            }
        }
    }
}

impl Callable for Counter {
    type Request = u64;
    type Reply = u64;
}

/// Outcomes of the calls to one child.
#[derive(Debug, Clone, Copy, Default)]
struct Count {
    /// Number of acknowledged calls.
    done: u64,
    /// Number of failed calls that may have been applied.
    uncertain: u64,
}

/// Outcomes of all calls made by one member.
#[derive(Debug, Default)]
struct Report {
    counts: BTreeMap<ChildId, Count>,
    /// Number of errors of each kind.
    errors: BTreeMap<&'static str, u64>,
    longest: Duration,
}

impl Report {
    fn note(&mut self, id: &ChildId, outcome: Result<u64, CallError>) -> Result<(), Failure> {
        let count = self.counts.entry(id.clone()).or_default();
        let error = match outcome {
            Ok(_sum) => {
                count.done += 1;
                return Ok(());
            }
            Err(error) => error,
        };
        if error.may_have_run() {
            count.uncertain += 1;
        }
        let name = if let CallError::Timeout { may_have_run, .. } = error {
            if may_have_run { "late" } else { "unread" }
        } else if matches!(error, CallError::Waiting { .. }) {
            "unread"
        } else if matches!(error, CallError::Lost { .. }) {
            "lost"
        } else if matches!(error, CallError::NoWay { .. }) {
            "no way"
        } else {
            // No other error is valid for an existing child that accepts calls.
            return Err(format!("{id}: {error}").into());
        };
        *self.errors.entry(name).or_default() += 1;
        Ok(())
    }

    fn add(&mut self, other: Self) {
        for (id, Count { done, uncertain }) in other.counts {
            let sum = self.counts.entry(id).or_default();
            sum.done += done;
            sum.uncertain += uncertain;
        }
        for (name, count) in other.errors {
            *self.errors.entry(name).or_default() += count;
        }
        self.longest = self.longest.max(other.longest);
    }

    fn to_json(&self) -> Value {
        let counts = self.counts.iter();
        let counts: Vec<_> =
            counts.map(|(id, it)| json!([id.as_str(), it.done, it.uncertain])).collect();
        json!({ "counts": counts, "errors": self.errors, "longest_ms": self.longest.as_millis() })
    }
}

/// Calls the children round-robin until `stop_file` exists.
async fn call_counters(
    member: Supervisor,
    ids: Arc<Vec<ChildId>>,
    first: usize,
    stop_file: PathBuf,
) -> Result<Report, Failure> {
    let mut report = Report::default();
    let mut pace = interval(CALL_INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for id in ids.iter().cycle().skip(first) {
        pace.tick().await;
        let began = Instant::now();
        if stop_file.exists() {
            break;
        }
        let outcome = member.child_ref::<Counter>(id.clone()).call(&1).within(TIMEOUT).await;
        let took = began.elapsed();
        if took > TIMEOUT + SLACK {
            return Err(format!("{id}: a call took {took:?} and ended as {outcome:?}").into());
        }
        report.longest = report.longest.max(took);
        if let Err(error) = &outcome {
            let status = member
                .lookup(id)
                .await
                .map(|found| found.map(|child| (child.member, child.status)));
            println!("{error}: {status:?}");
        }
        report.note(id, outcome)?;
    }
    Ok(report)
}

async fn run_callers(member: &Supervisor, stop_file: &Path) -> Result<Report, Failure> {
    let spec = |n| Ok::<_, Failure>(ChildSpec::new::<Counter>(n, &())?.shutdown(GRACE));
    let specs = (0..COUNTERS).map(spec).collect::<Result<Vec<_>, _>>()?;
    let ids: Arc<Vec<_>> = Arc::new(specs.iter().map(|spec| spec.id.clone()).collect());
    for spec in specs {
        member.start_child(spec).await?;
    }
    for id in ids.iter() {
        member.wait_running(id, WITHIN).await?;
    }
    println!("has begun to ask");
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        let first = usize::try_from(caller * COUNTERS / CALLERS)?;
        callers.spawn(call_counters(member.clone(), Arc::clone(&ids), first, stop_file.to_owned()));
    }
    let mut all = Report::default();
    while let Some(report) = callers.join_next().await {
        all.add(report??);
    }
    Ok(all)
}

/// Waits for the reports of all calling members and returns them.
async fn reports(dir: &Path, clients: usize) -> Result<Vec<Value>, Failure> {
    let mut poll = interval(Duration::from_millis(50));
    let until = Instant::now() + WITHIN;
    loop {
        poll.tick().await;
        let files: Result<Vec<PathBuf>, _> =
            fs::read_dir(dir)?.map(|file| file.map(|it| it.path())).collect();
        let files = files?.into_iter().filter(|it| it.extension().is_some_and(|it| it == "report"));
        let reports: Result<Vec<_>, Failure> =
            files.map(|file| Ok(serde_json::from_slice(&fs::read(file)?)?)).collect();
        let reports = reports?;
        if reports.len() == clients {
            return Ok(reports);
        }
        if Instant::now() > until {
            return Err(format!("{} of {clients} members have asked", reports.len()).into());
        }
    }
}

/// Reads a counter's value, retrying because a failover may still be in progress.
async fn sum(member: &Supervisor, id: &ChildId) -> Result<u64, Failure> {
    let until = Instant::now() + WITHIN;
    loop {
        match member.child_ref::<Counter>(id.clone()).call(&0).within(TIMEOUT).await {
            Ok(sum) => return Ok(sum),
            Err(error) if error.is_retryable() && Instant::now() < until => {}
            Err(error) => return Err(format!("{error}: {:?}", member.lookup(id).await).into()),
        }
    }
}

/// Checks each counter's value against the reported calls and returns a summary.
async fn verify_counts(member: &Supervisor, reports: &[Value]) -> Result<String, Failure> {
    let mut reported: BTreeMap<String, Count> = BTreeMap::new();
    for counts in reports.iter().filter_map(|report| report["counts"].as_array()) {
        for count in counts {
            let id = count[0].as_str().ok_or("no id")?;
            let sum = reported.entry(id.to_owned()).or_default();
            sum.done += count[1].as_u64().ok_or("no number")?;
            sum.uncertain += count[2].as_u64().ok_or("no number")?;
        }
    }
    if reported.len() as u64 != COUNTERS {
        return Err(format!("only {} children were asked", reported.len()).into());
    }
    let mut all = Count::default();
    for (id, Count { done, uncertain }) in reported {
        let id = ChildId::new(id)?;
        let sum = sum(member, &id).await?;
        if !(done..=done + uncertain).contains(&sum) {
            let most = done + uncertain;
            return Err(format!("{id} has {sum}, and {done} to {most} were told").into());
        }
        all.done += done;
        all.uncertain += uncertain;
    }
    let errors: Vec<_> = reports.iter().map(|it| it["errors"].to_string()).collect();
    let longest = reports.iter().filter_map(|it| it["longest_ms"].as_u64()).max();
    Ok(format!(
        "counted: {} calls, {} more may have been; errors {}; the longest took {} ms",
        all.done,
        all.uncertain,
        errors.join(" "),
        longest.unwrap_or_default()
    ))
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, name, mode, asks @ ..] = arguments.as_slice() else {
        return Err("give a backend's URL, a name and a mode".into());
    };
    let exclusivity = match mode.as_str() {
        "strict" => Exclusivity::Strict,
        size => Exclusivity::Quorum { size: size.parse()? },
    };
    let member = Supervisor::builder("counters").backend(url).name(name).kind(Counter);
    let member = member.exclusivity(exclusivity).accept_best_effort_claims().start().await?;
    member.ready().await?;
    println!("takes part");
    if let [dir, clients] = asks {
        let dir = Path::new(dir);
        let report = run_callers(&member, &dir.join("stop")).await?;
        // Write and rename, so that readers never see a partial report.
        let draft = dir.join(name);
        fs::write(&draft, report.to_json().to_string())?;
        fs::rename(&draft, draft.with_extension("report"))?;
        let reports = reports(dir, clients.parse()?).await?;
        println!("{}", verify_counts(&member, &reports).await?);
    }
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        signal(SignalKind::terminate())?.recv().await;
    }
    #[cfg(not(unix))]
    std::future::pending::<()>().await;
    member.shutdown().await;
    Ok(())
}
