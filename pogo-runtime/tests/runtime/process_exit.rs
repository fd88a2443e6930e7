//! Returning from `main` is a shutdown, and any other end of the process is a crash.
//!
//! Each test runs itself again in a process of its own, in which its closure takes the place of `main`. An observer in that
//! process prints what the other members of a real cluster would see.

use std::{
    cell::OnceCell,
    env,
    future::pending,
    panic::{AssertUnwindSafe, catch_unwind},
    process::{self, Command},
    sync::{Arc, LazyLock, mpsc},
    thread,
    time::Duration,
};

use pogo_core::node::{Event, Status};
use pogo_membership_memory::MemoryBackend;
use pogo_runtime::{ChildContext, EventItem};
use tokio::{
    runtime::{self, Runtime},
    sync::Semaphore,
    time::{Instant, timeout},
};

use crate::{
    altered_backend::AlteredBackend,
    cluster::{Builder, Count, Supervisor, WITHIN, alone, eventually, id, ready},
    logging::{lines, listen},
};

/// The variable that is set in the test's own process.
const IS_PROGRAM: &str = "POGO_TEST_PROGRAM";

/// A latency of the observer that outlasts an exit that does not wait, but not one that does.
const SHORT: Duration = Duration::from_millis(100);
/// The same for a test that expects no wait. A busy machine then needs much longer to make it fail.
const LONG: Duration = Duration::from_millis(900);

const LEFT: &str = "seen: Left";
const RELEASED: &str = "seen: released";

/// Runs `main` in another process, and returns the exit code and the output.
#[expect(clippy::exit, reason = "the process ends like a Rust program")]
fn run_program(test: &str, main: impl FnOnce()) -> (i32, String) {
    if env::var_os(IS_PROGRAM).is_some() {
        let outcome = catch_unwind(AssertUnwindSafe(main));
        process::exit(if outcome.is_ok() { 0 } else { 101 });
    }

    let output = Command::new(env::current_exe().unwrap())
        .args([&format!("process_exit::{test}"), "--exact", "--nocapture"])
        .env(IS_PROGRAM, "1")
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(printed.contains("the singleton runs"), "{printed}");
    (output.status.code().unwrap(), printed)
}

fn one_thread() -> Runtime {
    runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

fn two_threads() -> Runtime {
    runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

fn member(backend: &Arc<AlteredBackend>, name: &str) -> Builder {
    let builder = Supervisor::builder("test").membership(Arc::<AlteredBackend>::clone(backend));
    builder.name(name).view_settle(Duration::from_millis(10))
}

/// Returns a backend that looks like a server, and an observer of it, which prints each observation after `latency`.
fn observed_store(name: &'static str, latency: Duration) -> Arc<AlteredBackend> {
    let store = AlteredBackend::new(MemoryBackend::isolated());
    let store = Arc::new(AlteredBackend { name, flushes: Semaphore::new(0), ..store });

    let (joined, has_joined) = mpsc::channel();
    let backend = Arc::clone(&store);
    thread::spawn(move || {
        one_thread().block_on(async {
            let observer = ready(member(&backend, "observer").weight(0)).await;
            joined.send(()).unwrap();
            observe(&observer, latency).await;

            // The driver of the observed member has been waiting in its flush.
            backend.flushes.add_permits(1);
            pending::<()>().await;
        });
    });

    has_joined.recv().unwrap();
    store
}

/// Returns when a member is gone.
async fn observe(observer: &Supervisor, latency: Duration) {
    let mut events = observer.events();
    let mut has_run = false;
    while let Some(item) = events.next().await {
        if let EventItem::Event(Event::Child(child)) = &item {
            has_run |= child.status == Status::Running;
            if has_run && matches!(child.status, Status::Pending { .. }) {
                println!("{RELEASED}");
            }
        } else if let EventItem::Event(Event::MemberGone { reason, .. }) = item {
            timeout(latency, pending::<()>()).await.unwrap_err();
            return println!("seen: {reason:?}");
        }
    }
}

/// Starts a member whose singleton passes its context to `work`, and then waits for ever.
async fn start(store: &Arc<AlteredBackend>, work: fn(&ChildContext)) -> Supervisor {
    let builder = member(store, "a").singleton("relay", move |cx: ChildContext| async move {
        work(&cx);
        pending::<()>().await;
    });

    let supervisor = ready(builder).await;
    supervisor.wait_running(&id("relay"), WITHIN).await.unwrap();
    println!("the singleton runs");
    supervisor
}

/// Keeps a handle in a task, as an HTTP server does.
fn keep_in_task(supervisor: Supervisor) {
    tokio::spawn(async move {
        let _handle = supervisor;
        pending::<()>().await;
    });
}

static BLOCKED: LazyLock<Count> = LazyLock::new(Count::default);

fn block_for_ever() {
    BLOCKED.add();
    loop {
        thread::park();
    }
}

#[test]
fn member_leaves_when_main_returns() {
    let (code, output) = run_program("member_leaves_when_main_returns", || {
        let store = observed_store("store", SHORT);
        two_threads().block_on(async { keep_in_task(start(&store, |_| ()).await) });
    });
    assert!(code == 0 && output.contains(LEFT), "{output}");
}

#[test]
fn member_leaves_with_one_thread_after_a_task_has_panicked() {
    let name = "member_leaves_with_one_thread_after_a_task_has_panicked";
    let (code, output) = run_program(name, || {
        let store = observed_store("store", SHORT);
        one_thread().block_on(async {
            let supervisor = start(&store, |_| ()).await;
            let handle = supervisor.clone();
            let request = tokio::spawn(async move {
                let _handle = handle;
                panic!("a bug in a request handler");
            });
            request.await.unwrap_err();
        });
    });
    assert!(code == 0 && output.contains(LEFT), "{output}");
}

#[test]
fn member_leaves_if_its_runtime_is_never_dropped() {
    let (code, output) = run_program("member_leaves_if_its_runtime_is_never_dropped", || {
        let store = observed_store("store", SHORT);
        Box::leak(Box::new(two_threads())).block_on(start(&store, |_| ()));
    });
    assert!(code == 0 && output.contains(LEFT), "{output}");
}

#[test]
fn member_leaves_if_its_handle_is_in_a_thread_local_value() {
    thread_local! {
        static MEMBER: OnceCell<Supervisor> = const { OnceCell::new() };
    }

    let name = "member_leaves_if_its_handle_is_in_a_thread_local_value";
    let (code, output) = run_program(name, || {
        listen();
        let store = observed_store("store", SHORT);
        let owner = thread::spawn(move || {
            // The subscriber first uses its own thread-local value after this one, so that one is destroyed earlier.
            MEMBER.with(|member| {
                tracing::info!("starting the member");
                member.set(one_thread().block_on(start(&store, |_| ()))).unwrap();
            });
        });

        owner.join().unwrap();
        assert_eq!(lines("handle was dropped").len(), 1);
    });
    assert!(code == 0 && output.contains(LEFT), "{output}");
}

#[test]
fn panic_of_main_does_not_wait_even_if_a_task_has_the_last_handle() {
    let name = "panic_of_main_does_not_wait_even_if_a_task_has_the_last_handle";
    let (code, output) = run_program(name, || {
        let store = observed_store("store", LONG);
        two_threads().block_on(async {
            let supervisor = start(&store, |_| ()).await;
            keep_in_task(supervisor.clone());
            panic!("a bug");
        });
    });
    assert!(code == 101 && !output.contains(LEFT), "{output}");
}

#[test]
fn panic_that_drops_the_last_handle_does_not_wait() {
    let (code, output) = run_program("panic_that_drops_the_last_handle_does_not_wait", || {
        let store = observed_store("store", LONG);
        two_threads().block_on(async {
            let supervisor = start(&store, |_| ()).await;
            let service = tokio::spawn(async move {
                let _handle = supervisor;
                panic!("a bug");
            });
            service.await.unwrap_err();
        });
    });
    assert!(code == 0 && !output.contains(LEFT), "{output}");
}

#[test]
fn exit_with_a_live_handle_releases_nothing() {
    let (code, output) = run_program("exit_with_a_live_handle_releases_nothing", || {
        let store = observed_store("store", Duration::ZERO);
        let runtime = Box::leak(Box::new(two_threads()));
        runtime.block_on(async { keep_in_task(start(&store, |_| ()).await) });
    });
    assert!(code == 0 && !output.contains("seen"), "{output}");
}

#[test]
fn exit_does_not_wait_for_an_in_memory_cluster() {
    let (code, output) = run_program("exit_does_not_wait_for_an_in_memory_cluster", || {
        let store = observed_store("memory", LONG);
        one_thread().block_on(start(&store, |_| ()));
    });
    assert!(code == 0 && !output.contains(LEFT), "{output}");
}

#[test]
fn exit_releases_nothing_while_a_task_of_the_run_works() {
    let (code, output) = run_program("exit_releases_nothing_while_a_task_of_the_run_works", || {
        let store = observed_store("store", Duration::ZERO);
        let runtime = two_threads();
        runtime.block_on(async {
            let _supervisor = start(&store, |cx| cx.spawn(async { block_for_ever() })).await;
            BLOCKED.reaches(1).await;
        });
        runtime.shutdown_background();
    });
    assert!(code == 0 && !output.contains(RELEASED) && !output.contains(LEFT), "{output}");
}

#[test]
fn exit_gives_up_on_a_store_that_is_down() {
    let began = Instant::now();
    let (code, output) = run_program("exit_gives_up_on_a_store_that_is_down", || {
        let store = observed_store("store", Duration::ZERO);
        two_threads().block_on(async {
            let _supervisor = start(&store, |_| ()).await;
            let faults = store.backend.faults(&"pogo".parse().unwrap(), &"test".parse().unwrap());
            faults.set_outage(true);
        });
    });

    assert!(code == 0 && !output.contains(LEFT), "{output}");
    // Without the limit, the driver would retry its writes for longer than this.
    assert!(began.elapsed() < Duration::from_secs(5));
}

#[test]
fn run_that_is_dropped_before_the_last_handle_has_not_failed() {
    let runtime = two_threads();
    let builder = alone().singleton("dropped-first", |_: ChildContext| pending::<()>());
    let supervisor = runtime.block_on(ready(builder));
    runtime.block_on(supervisor.wait_running(&id("dropped-first"), WITHIN)).unwrap();
    drop(runtime);

    one_thread().block_on(async {
        // The driver chooses between notices and commands at random, so these requests let the exit notice arrive first.
        for _ in 0..10 {
            supervisor.members().await.unwrap();
        }
        let stopped = supervisor.stopped();
        drop(supervisor);
        stopped.await;
    });

    assert_eq!(lines("a run failed child=dropped-first"), [""; 0]);
}

#[test]
fn run_that_loses_its_runtime_fails_if_no_shutdown_follows() {
    let runtime = two_threads();
    let builder = alone().singleton("orphaned", |_: ChildContext| pending::<()>());
    let supervisor = runtime.block_on(ready(builder));
    runtime.block_on(supervisor.wait_running(&id("orphaned"), WITHIN)).unwrap();
    drop(runtime);

    one_thread().block_on(eventually("failed", || async {
        let failures = supervisor.metrics().await.unwrap().runs_failed;
        if failures > 0 { Ok(()) } else { Err(failures) }
    }));
}
