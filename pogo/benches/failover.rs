//! Measures how long a task, a singleton and an entity are down after their member is killed or frozen.
//!
//! ```text
//! cargo bench -p pogo --features full --bench failover -- BACKEND_URL...
//! ```
//!
//! Each trial has a cluster of three processes with one child. The members print the id of the process that runs the child.
//! A trial ends when they print another id. The benchmark needs the program `kill`.

#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

mod cluster;

use std::{
    env,
    io::{self, BufRead, BufReader},
    process::{self, Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant, UNIX_EPOCH},
};

use pogo::{ChildContext, Supervisor};
use serde::{Deserialize, Serialize};

use self::cluster::{Outcome, backend_urls, member_urls};

const WORKLOADS: [&str; 3] = ["task", "singleton", "entity"];
const SIGNALS: [&str; 2] = ["KILL", "STOP"];
const TRIALS: u32 = 5;
/// How long a cluster runs before the signal. Each trial adds a step, so that it meets another phase of the lease.
const WARM_UP: Duration = Duration::from_secs(20);
const WARM_UP_STEP: Duration = Duration::from_millis(1_100);
const TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between one member's writes to the entity.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

#[pogo::entity(kind = "counter")]
impl Counter {
    /// Returns the id of the process that has made the write.
    fn add(&mut self) -> u32 {
        self.0 += 1;
        process::id()
    }
}

/// A member's process, which is killed on drop.
struct Member(process::Child);

impl Member {
    /// Starts a member, and forwards the ids that it prints to `holders`.
    fn spawn(args: [&str; 3], holders: mpsc::Sender<String>) -> Outcome<Self> {
        let mut command = Command::new(env::current_exe()?);
        command.arg("--member").args(args).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut member = Self(command.spawn()?);

        let lines = BufReader::new(member.0.stdout.take().ok_or("no output")?).lines();
        thread::spawn(move || lines.map_while(Result::ok).try_for_each(|it| holders.send(it)));
        Ok(member)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn main() -> Outcome {
    if let [_, flag, url, scope, workload] = env::args().collect::<Vec<_>>().as_slice()
        && flag == "--member"
    {
        return serve(url, scope, workload);
    }

    for url in backend_urls().iter().filter(|it| !it.starts_with("memory:")) {
        // The clusters are almost idle, so they run side by side.
        thread::scope(|scope| {
            let cases = WORKLOADS.iter().flat_map(|it| SIGNALS.map(|signal| (it, signal)));
            let threads: Vec<_> =
                cases.map(|(it, signal)| scope.spawn(move || measure(url, it, signal))).collect();
            threads
                .into_iter()
                .try_for_each(|it| it.join().map_err(|_panic| "a trial has panicked")?)
        })?;
    }
    Ok(())
}

fn measure(url: &str, workload: &str, signal: &str) -> Outcome {
    let (scheme, _) = url.split_once("://").ok_or("the URL has no scheme")?;

    let mut times = Vec::new();
    for number in 0..TRIALS {
        let warm_up = WARM_UP + WARM_UP_STEP * number;
        times.push(trial(&member_urls(scheme, url)?, workload, signal, warm_up)?);
    }

    times.sort_unstable();
    let median = times.get(times.len() / 2).ok_or("no trial has run")?;
    println!("{scheme}, {workload}, SIG{signal}: median {median:.2?} of {times:.2?}");
    Ok(())
}

fn trial(urls: &[String], workload: &str, signal: &str, warm_up: Duration) -> Outcome<Duration> {
    let scope = format!("{workload}-{signal}-{}", UNIX_EPOCH.elapsed()?.as_millis());
    let (sender, holders) = mpsc::channel();
    let spawn = |url: &String| Member::spawn([url, &scope, workload], sender.clone());
    let _members = urls.iter().map(spawn).collect::<Outcome<Vec<_>>>()?;
    drop(sender);

    // The child can still move while the members join.
    let first = holders
        .recv_timeout(TIMEOUT)
        .map_err(|error| format!("the {workload} does not start: {error}"))?;
    thread::sleep(warm_up);
    let holder = holders.try_iter().last().unwrap_or(first);

    let began = Instant::now();
    if !Command::new("kill").args(["-s", signal, &holder]).status()?.success() {
        return Err(format!("cannot signal the process {holder}").into());
    }
    while let Ok(reported) = holders.recv_timeout(TIMEOUT) {
        if reported != holder {
            return Ok(began.elapsed());
        }
    }
    Err(format!("the {workload} does not fail over").into())
}

/// Runs a member until the benchmark ends, which closes its input.
fn serve(url: &str, scope: &str, workload: &str) -> Outcome {
    let builder = Supervisor::builder(scope).backend(url).name(format!("m{}", process::id()));
    let builder = match workload {
        "task" => builder
            .tasks("task", ["only".to_owned()], |_: String, cx| announce(cx))
            .exclusivity(pogo::Exclusivity::Available),
        "singleton" => builder.singleton("singleton", announce),
        _ => builder.kind(Counter::kind()),
    };

    let runtime = tokio::runtime::Runtime::new()?;
    let member = runtime.block_on(builder.start())?;
    if workload == "entity" {
        runtime.spawn(keep_writing(Counter::named(&member, "only")?));
    }

    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}

async fn announce(cx: ChildContext) -> pogo::Exit {
    println!("{}", process::id());
    cx.stopping().await;
    Ok(())
}

async fn keep_writing(counter: CounterRef) -> ! {
    loop {
        if let Ok(holder) = counter.add().await {
            println!("{holder}");
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}
