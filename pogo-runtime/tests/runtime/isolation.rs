//! The runtimes of jobs, `Builder::isolate` and `ChildContext::spawn_blocking` in a cluster. The driver's unit tests cover their timers.

use std::{
    future::{self, pending},
    io,
    num::NonZeroU32,
    sync::{Arc, Mutex, mpsc},
    thread,
    time::Duration,
};

use pogo_core::{
    node::{Consistency, Status},
    spec::{ChildSpec, Exclusivity, Shutdown},
};
use pogo_membership_memory::{HubConfig, MemoryBackend};
use pogo_runtime::{Callable, Child, ChildContext, Exit, internal::EntitySettings};
use tokio::{
    runtime,
    task::spawn_blocking,
    time::{Instant, timeout},
};

use crate::{
    altered_backend::AlteredBackend,
    cluster::{Builder, Cluster, Count, Supervisor, WITHIN, alone, child, eventually, id, ready},
    logging::{lines, listen},
};

/// Counts the copies of a task that never ends by itself.
#[derive(Clone, Default)]
struct Copies {
    started: Count,
    dropped: Count,
    overlaps: Count,
}

impl Copies {
    /// Spawns the task through tokio, as a library would.
    async fn spawn(self) -> Exit {
        let task = tokio::spawn(async move {
            if self.started.now() > self.dropped.now() {
                self.overlaps.add();
            }
            let _dropped = self.dropped.on_drop();
            self.started.add();
            pending().await
        });
        task.await?
    }
}

/// Returns a function that makes the members of a cluster whose backend looks like a server.
fn on_store() -> impl Fn(&str) -> Builder {
    let store = AlteredBackend { name: "store", ..AlteredBackend::new(MemoryBackend::isolated()) };
    let store = Arc::new(store);
    move |name| {
        let builder = Supervisor::builder("test").membership(Arc::<AlteredBackend>::clone(&store));
        builder.name(name).view_settle(Duration::from_millis(50))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn spawned_tasks_of_jobs_end_before_their_successors_start() {
    listen();
    let builder = on_store();
    let copies = [(); 3].map(|()| Copies::default());
    let member = |name| {
        let [relays, fixed, polled] = copies.clone();
        let load = || future::ready(io::Result::Ok(vec![1_u8]));
        builder(name)
            .singleton("relay", move |_: ChildContext| relays.clone().spawn())
            .tasks("queue", [1], move |_: u8, _: ChildContext| fixed.clone().spawn())
            .configure("queue", |spec| spec.shutdown(Shutdown::Immediate))
            .tasks_from("feed", WITHIN, load, move |_, _: ChildContext| polled.clone().spawn())
    };
    let old = ready(member("old")).await;
    for job in &copies {
        job.started.reaches(1).await;
    }

    let _new = ready(member("new")).await;
    old.leave().await.unwrap();
    for job in &copies {
        job.started.reaches(2).await;
        assert_eq!(job.overlaps.now(), 0);
    }
    assert!(lines("cancelling the tasks").concat().contains("kind=queue tasks=1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn spawned_task_outlives_a_job_that_shares_the_runtime_or_is_in_memory() {
    for builder in [on_store()("a").share_runtime("relay"), alone()] {
        let copies = Copies::default();
        let childs = copies.clone();
        let builder = builder.singleton("relay", move |_: ChildContext| childs.clone().spawn());
        let member = ready(builder).await;
        copies.started.reaches(1).await;

        member.shutdown().await;
        assert_eq!(copies.dropped.now(), 0);
    }
}

#[tokio::test]
async fn only_a_job_can_share_the_runtime() {
    let error = alone().kind(Sum).share_runtime(Sum::KIND).start().await.unwrap_err().to_string();
    assert!(error.contains(r#""sum": it is not a job of this builder"#), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn job_without_remaining_tasks_keeps_its_runtime_for_the_next_member() {
    let (sender, mut handles) = tokio::sync::mpsc::unbounded_channel();
    let mut used = Vec::new();
    for _ in 0..2 {
        let sender = sender.clone();
        let builder = on_store()("a").singleton("tidy", move |_: ChildContext| {
            sender.send(runtime::Handle::current()).unwrap();
            pending::<()>()
        });
        let member = ready(builder).await;
        used.push(timeout(WITHIN, handles.recv()).await.unwrap().unwrap());
        member.shutdown().await;
    }

    assert_eq!(used[0].id(), used[1].id());
    assert_ne!(used[0].id(), runtime::Handle::current().id());
    used[0].spawn(async {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn spawned_tasks_of_isolated_jobs_end_before_their_successors_start() {
    let cluster = Cluster::new();
    let relays = Copies::default();
    let workers = Copies::default();
    let member = |name| {
        let relays = relays.clone();
        let workers = workers.clone();
        let load = || future::ready(io::Result::Ok(vec![1_u8]));
        cluster
            .member(name)
            .isolate("relay")
            .singleton("relay", move |_: ChildContext| relays.clone().spawn())
            .tasks_from("feed", WITHIN, load, move |_, _: ChildContext| workers.clone().spawn())
            .isolate("feed")
            .isolate("feed.list")
    };
    let old = ready(member("old")).await;
    relays.started.reaches(1).await;
    workers.started.reaches(1).await;

    let _new = ready(member("new")).await;
    old.leave().await.unwrap();
    for copies in [relays, workers] {
        copies.started.reaches(2).await;
        assert_eq!(copies.overlaps.now(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_run_ends_with_a_lost_lease_or_quorum() {
    let loses = async |mode| {
        let lease_ttl = Duration::from_secs(2);
        let cluster = Cluster::with(HubConfig { lease_ttl, ..HubConfig::default() });
        let copies = Copies::default();
        let childs = copies.clone();
        let builder = cluster
            .member("a")
            .singleton("relay", move |_: ChildContext| childs.clone().spawn())
            .configure("relay", move |spec| spec.exclusivity(mode))
            .isolate("relay");
        let _member = ready(builder).await;
        copies.started.reaches(1).await;

        cluster.faults().set_member_outage(&"a".parse().unwrap(), true);
        copies.dropped.reaches(1).await;
    };
    tokio::join!(loses(Exclusivity::Strict), loses(Exclusivity::Quorum { size: NonZeroU32::MIN }));
}

/// Adds the numbers that it receives. It needs time after a stop request to hand over the sum.
struct Sum;

impl Child for Sum {
    const KIND: &'static str = "sum";
    type Args = ();
    type State = u64;

    async fn run(&self, (): (), cx: ChildContext<u64>) -> Exit {
        assert_eq!(thread::current().name(), Some("pogo-isolated"));
        let mut sum = cx.inherited()?.unwrap_or(0);
        cx.checkpoint(&sum).await?;
        cx.ready();

        while let Some((number, reply)) = cx.next_request::<Self>().await {
            sum = cx.spawn_blocking(move || sum + number).await?;
            reply.send(sum);
        }
        timeout(Duration::from_millis(20), pending::<()>()).await.unwrap_err();
        Ok(cx.hand_over(&sum)?)
    }
}

impl Callable for Sum {
    type Request = u64;
    type Reply = u64;
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_child_answers_calls_and_hands_over_in_its_grace_period() {
    let cluster = Cluster::new();
    let member = |name| cluster.member(name).kind(Sum).isolate(Sum::KIND);
    let caller = ready(cluster.member("caller").weight(0)).await;
    let old = ready(member("old")).await;
    old.start_child(child("sum", "s", &()).shutdown(Shutdown::Grace(WITHIN))).await.unwrap();
    let sum = caller.child_ref::<Sum>(id("s"));
    assert_eq!(sum.call(&2).within(WITHIN).await.unwrap(), 2);

    let _new = ready(member("new")).await;
    old.leave().await.unwrap();
    assert_eq!(sum.call(&3).within(WITHIN).await.unwrap(), 5);
}

/// Adds a singleton without a grace period. Its blocking work lasts until the returned sender is dropped.
fn with_blocked_singleton(
    builder: Builder,
    name: &str,
    is_isolated: bool,
    starts: &Count,
) -> (Builder, mpsc::Sender<()>) {
    let (release, released) = mpsc::channel();
    let released = Arc::new(Mutex::new(released));
    let starts = starts.clone();
    let function = move |cx: ChildContext| {
        let released = Arc::clone(&released);
        let starts = starts.clone();
        let work = move || {
            starts.add();
            released.lock().unwrap().recv().unwrap_err();
        };
        async move {
            if is_isolated {
                spawn_blocking(work).await?;
            } else {
                cx.spawn_blocking(work).await?;
            }
            pending::<Exit>().await
        }
    };

    let builder = builder.singleton(name, function);
    let builder = builder.configure(name, |spec| spec.shutdown(Shutdown::Immediate));
    (if is_isolated { builder.isolate(name) } else { builder }, release)
}

async fn is_stuck(member: &Supervisor, name: &str) {
    eventually("the child is stuck", || async {
        let status = member.lookup(&id(name)).await.unwrap().map(|child| child.status);
        if status == Some(Status::Stuck) { Ok(()) } else { Err(status) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_run_keeps_its_claim_and_is_logged_at_shutdown() {
    let cluster = Cluster::new();
    let starts = Count::default();
    let member = |name| with_blocked_singleton(cluster.member(name), "exporter", false, &starts);
    let (builder, release) = member("old");
    let old = ready(builder).await;
    starts.reaches(1).await;
    let (builder, _release_successor) = member("new");
    let new = ready(builder).await;

    tokio::join!(old.shutdown(), is_stuck(&new, "exporter"));
    let logged = lines(r#"`Builder::isolate("exporter")`"#);
    assert!(matches!(&logged[..], [line] if line.contains("child=exporter")), "{logged:?}");
    timeout(Duration::from_millis(200), starts.reaches(2)).await.unwrap_err();

    drop(release);
    starts.reaches(2).await;
}

#[test]
fn stuck_isolated_run_does_not_delay_the_end_of_main() {
    let (sender, returned) = mpsc::channel();
    thread::spawn(move || {
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let starts = Count::default();
        let (builder, release) = with_blocked_singleton(alone(), "importer", true, &starts);
        runtime.block_on(async {
            let member = ready(builder).await;
            starts.reaches(1).await;
            member.shutdown().await;
        });

        drop(runtime);
        sender.send(release).unwrap();
    });

    let _release = returned.recv_timeout(WITHIN).unwrap();
    let logged = lines("stuck at shutdown").join("\n");
    assert!(logged.contains("starts the child child=importer"), "{logged}");
}

struct Account<const IS_SHARDED: bool>;

impl<const IS_SHARDED: bool> Child for Account<IS_SHARDED> {
    const KIND: &'static str = "account";
    type Args = ();
    type State = ();

    fn entity_settings(&self) -> Option<EntitySettings> {
        let settings = EntitySettings::new(Consistency::Deployment, |spec: ChildSpec| spec);
        Some(settings.with_sharding(IS_SHARDED))
    }

    async fn run(&self, (): (), _: ChildContext) -> Exit {
        Ok(())
    }
}

#[tokio::test]
async fn unknown_kinds_and_entities_cannot_be_isolated() {
    for (builder, expected) in [
        (alone().kind(Sum).isolate("summ"), r#""summ": this builder does not register it"#),
        (alone().isolate(""), r#""": this builder does not register it"#),
        (alone().kind(Account::<false>).isolate("account"), "it is a kind of entity"),
        (alone().kind(Account::<true>).isolate("account"), "it is a kind of entity"),
    ] {
        let error = builder.start().await.unwrap_err().to_string();
        assert!(
            error.starts_with("cannot isolate the kind") && error.contains(expected),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn paused_clock_skips_the_waits_of_a_child_but_not_its_blocking_work() {
    const DAY: Duration = Duration::from_hours(24);
    let (sender, mut elapsed) = tokio::sync::mpsc::unbounded_channel();
    let builder = alone().singleton("daily", move |cx: ChildContext| {
        let sender = sender.clone();
        async move {
            let began = Instant::now();
            timeout(DAY, cx.spawn_blocking(thread::yield_now)).await??;
            timeout(DAY, pending::<()>()).await.unwrap_err();
            sender.send(began.elapsed())?;
            pending::<Exit>().await
        }
    });

    let _member = builder.start().await.unwrap();
    assert_eq!(elapsed.recv().await, Some(DAY));
}

/// Counts threads in a process of its own, because the other tests have threads too.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn only_isolated_runs_add_threads() {
    use std::{env, fs, process::Command};

    const MARKER: &str = "POGO_TEST_COUNTS_THREADS";
    if env::var_os(MARKER).is_none() {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", "isolation::only_isolated_runs_add_threads"]).env(MARKER, "yes");
        let output = String::from_utf8(command.output().unwrap().stdout).unwrap();
        return assert!(output.contains("1 passed"), "{output}");
    }

    let threads = || fs::read_dir("/proc/self/task").unwrap().count();
    let before = threads();
    let has_added = async |expected| {
        let is_reached = || {
            let added = threads() - before;
            future::ready(if added == expected { Ok(()) } else { Err(added) })
        };
        eventually("the expected threads exist", is_reached).await;
    };

    let idle = |(): (), _: ChildContext| pending();
    let builder = alone().kind_fn("shared", idle).kind_fn("isolated", idle).isolate("isolated");
    let member = ready(builder).await;
    let start = async |kind| {
        let spec = child(kind, kind, &()).shutdown(Shutdown::Immediate);
        member.start_child(spec).await.unwrap();
        member.wait_running(&id(kind), WITHIN).await.unwrap();
    };

    // The driver has the only thread of a member.
    start("shared").await;
    has_added(1).await;
    start("isolated").await;
    has_added(2).await;
    member.terminate_child(&id("isolated")).await.unwrap();
    has_added(1).await;
}
