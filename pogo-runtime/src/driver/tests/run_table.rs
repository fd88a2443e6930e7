use std::{
    future::{Future, pending},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc as std_mpsc,
    },
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{
    id::{ChildId, Kind, MemberName, RunId},
    node::{ExitReason, Input, RunEnd, StartChild, StopReason},
    spec::{Args, ChildSpec, Shutdown, limits},
    time::Timestamp,
};
use serde_json::json;
use tokio::{
    runtime::{Builder, Handle},
    sync::mpsc::{self, UnboundedReceiver},
    time::timeout,
};

use crate::{
    child::{
        context::{ChildContext, HandOverError},
        definition::Exit,
        fence::Fence,
        kinds::{Closure, Kinds, Runnable},
    },
    driver::run_table::RunTable,
    messages::notice::Notice,
};

pub(super) const RUN: RunId = RunId::new(7);
pub(super) const WITHIN: Duration = Duration::from_secs(20);

/// A test fixture with one child kind whose arguments and state are numbers.
pub(super) struct Fixture {
    pub(super) runs: RunTable,
    pub(super) notices: UnboundedReceiver<Notice>,
}

impl Fixture {
    pub(super) fn new<F, Fut>(code: F) -> Self
    where
        F: Fn(u32, ChildContext<u32>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Exit> + Send + 'static,
    {
        Self::on(Handle::current(), code)
    }

    pub(super) fn on<F, Fut>(runtime: Handle, code: F) -> Self
    where
        F: Fn(u32, ChildContext<u32>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Exit> + Send + 'static,
    {
        Self::with(Kinds::default(), runtime, Closure::erase(code))
    }

    pub(super) fn isolated<F, Fut>(code: F) -> Self
    where
        F: Fn(u32, ChildContext<u32>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Exit> + Send + 'static,
    {
        let mut kinds = Kinds::default();
        kinds.isolated.insert(Kind::new("k").unwrap());
        Self::with(kinds, Handle::current(), Closure::erase(code))
    }

    pub(super) fn job<F, Fut>(code: F) -> Self
    where
        F: Fn(u32, ChildContext<u32>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Exit> + Send + 'static,
    {
        let mut kinds = Kinds::default();
        kinds.jobs.insert(Kind::new("k").unwrap());
        Self::with(kinds, Handle::current(), Closure::erase(code))
    }

    fn with(mut kinds: Kinds, runtime: Handle, code: Arc<dyn Runnable>) -> Self {
        assert!(kinds.add(Kind::new("k").unwrap(), code));
        let (sender, notices) = mpsc::unbounded_channel();
        Self { runs: RunTable::new(kinds, runtime, sender), notices }
    }

    pub(super) fn start(&mut self) {
        self.start_as("k", &json!(1), None);
    }

    fn start_as(&mut self, kind: &str, args: &serde_json::Value, inherited: Option<Bytes>) {
        self.start_behind(RUN, None, kind, args, inherited);
    }

    /// Starts a strict child.
    pub(super) fn start_strict(&mut self, fence: Fence) {
        self.start_behind(RUN, Some(fence), "k", &json!(1), None);
    }

    /// Starts one of several workers. Its argument and the id of its run are `number`.
    pub(super) fn start_worker(&mut self, number: u64, fence: Option<Fence>) {
        self.start_behind(RunId::new(number), fence, "k", &json!(number), None);
    }

    fn start_behind(
        &mut self,
        run: RunId,
        fence: Option<Fence>,
        kind: &str,
        args: &serde_json::Value,
        inherited: Option<Bytes>,
    ) {
        let child =
            ChildId::new(if run == RUN { "c".to_owned() } else { format!("c{args}") }).unwrap();
        let kind = Kind::new(kind).unwrap();
        let spec = ChildSpec::of_kind(child.clone(), kind, Args::from_value(args));
        let start =
            StartChild { child, run, spec: Arc::new(spec), attempt: 1, inherited, token: None };
        self.runs.start(MemberName::new("m").unwrap(), start, fence);
        self.runs.launch();
    }

    pub(super) fn stop(&mut self, shutdown: Shutdown) {
        self.runs.stop(at(0), RUN, StopReason::Terminated, shutdown);
    }

    /// Waits for the next node input.
    pub(super) async fn next_input(&mut self) -> Input {
        loop {
            let notice = timeout(WITHIN, self.notices.recv()).await.expect("no notice").unwrap();
            if let Some(input) = self.runs.notice(at(0), notice) {
                return input;
            }
        }
    }

    pub(super) async fn end(&mut self) -> RunEnd {
        loop {
            if let Input::ChildExited { end, .. } = self.next_input().await {
                return end;
            }
        }
    }

    pub(super) fn is_idle(&mut self) -> bool {
        self.notices.try_recv().is_err() && self.runs.next_timer().is_none()
    }
}

pub(super) fn at(millis: u64) -> Timestamp {
    Timestamp::from_start(Duration::from_millis(millis))
}

struct SetOnDrop(Arc<AtomicBool>);

impl Drop for SetOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn child_results_map_to_exit_reasons() {
    let mut normal = Fixture::new(|_, _| async { Ok(()) });
    normal.start();
    assert_eq!(normal.end().await.reason, ExitReason::Normal);

    let mut failed = Fixture::new(|_, _| async { Err("no route".into()) });
    failed.start();
    assert_eq!(failed.end().await.reason, ExitReason::Failed("no route".to_owned()));

    let mut panicked = Fixture::new(|n, _| async move { panic!("lost {n}") });
    panicked.start();
    assert_eq!(panicked.end().await.reason, ExitReason::Panicked("lost 1".to_owned()));
    assert!(panicked.is_idle());
}

#[tokio::test]
async fn child_without_code_or_with_foreign_args_is_unstartable() {
    let mut fixture = Fixture::new(|_, _| async { Ok(()) });
    fixture.start_as("unknown", &json!(1), None);
    assert!(matches!(fixture.end().await.reason, ExitReason::Unstartable(_)));
    fixture.start_as("k", &json!("text"), None);
    assert!(matches!(fixture.end().await.reason, ExitReason::Unstartable(_)));
}

#[tokio::test]
async fn panic_while_a_child_is_dropped_is_caught() {
    struct Bomb;
    impl Drop for Bomb {
        fn drop(&mut self) {
            panic!("in drop");
        }
    }
    let mut fixture = Fixture::new(|_, _| async {
        let bomb = Bomb;
        pending::<()>().await;
        drop(bomb);
        Ok(())
    });
    fixture.start();
    assert!(matches!(fixture.next_input().await, Input::ChildReady { .. }));
    fixture.stop(Shutdown::Immediate);
    assert_eq!(fixture.end().await.reason, ExitReason::Panicked("in drop".to_owned()));
}

#[tokio::test]
async fn closure_child_can_publish_its_address_after_it_is_ready() {
    let mut fixture = Fixture::new(|_, cx| async move {
        cx.ready();
        tokio::task::yield_now().await;
        cx.ready_at("http://here");
        cx.stopping().await;
        Ok(())
    });
    fixture.start();
    let Input::ChildReady { endpoint: None, .. } = fixture.next_input().await else {
        panic!("not ready")
    };
    let Input::ChildReady { endpoint, .. } = fixture.next_input().await else {
        panic!("not ready")
    };
    assert_eq!(endpoint.as_deref(), Some("http://here"));
    fixture.stop(Shutdown::Unbounded);
    assert_eq!(fixture.end().await.reason, ExitReason::Normal);
}

#[tokio::test]
async fn stopped_child_sees_the_reason_and_hands_over_its_state() {
    let mut fixture = Fixture::new(|_, cx| async move {
        let inherited = cx.inherited()?.unwrap_or(0);
        let absorbed = cx.absorbed().await?;
        assert_eq!(cx.stopping().await, StopReason::Terminated);
        assert_eq!(cx.stopping().await, StopReason::Terminated);
        cx.finished();
        Ok(cx.hand_over(&(inherited + absorbed))?)
    });
    fixture.start_as("k", &json!(1), Some(Bytes::from_static(b"40")));
    fixture.runs.absorb(RUN, Bytes::from_static(b"2"));
    fixture.stop(Shutdown::Grace(Duration::from_secs(5)));
    let end = fixture.end().await;
    let state = Some(Bytes::from_static(b"42"));
    assert_eq!(end, RunEnd { reason: ExitReason::Normal, finished: true, state });
    assert!(fixture.is_idle());
}

#[tokio::test]
async fn undecodable_state_is_an_error() {
    let mut fixture =
        Fixture::new(|_, cx| async move { cx.inherited().map(drop).map_err(Into::into) });
    fixture.start_as("k", &json!(1), Some(Bytes::from_static(b"\"text\"")));
    let ExitReason::Failed(why) = fixture.end().await.reason else { panic!("not failed") };
    assert!(why.starts_with("inherited state of 6 bytes does not match this kind"), "{why}");
}

#[tokio::test]
async fn oversized_state_reaches_the_node_with_an_error_and_unit_state_is_no_state() {
    let mut kinds = Kinds::default();
    let large = Closure::erase(|(): (), cx: ChildContext<String>| async move {
        let refused = cx.hand_over(&"x".repeat(limits::STATE_BYTES));
        assert!(matches!(refused, Err(HandOverError::TooLarge { .. })));
        Ok(())
    });
    let unit = Closure::erase(|(): (), cx: ChildContext| async move { Ok(cx.hand_over(&())?) });
    kinds.add(Kind::new("large").unwrap(), large);
    kinds.add(Kind::new("unit").unwrap(), unit);
    let (sender, notices) = mpsc::unbounded_channel();
    let mut fixture = Fixture { runs: RunTable::new(kinds, Handle::current(), sender), notices };
    for (kind, len) in [("large", Some(limits::STATE_BYTES + 2)), ("unit", None)] {
        fixture.start_as(kind, &json!(null), None);
        let end = fixture.end().await;
        assert_eq!((end.reason, end.state.map(|it| it.len())), (ExitReason::Normal, len), "{kind}");
    }
}

#[tokio::test]
async fn child_that_ignores_a_stop_is_aborted_after_its_grace_period() {
    let dropped = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&dropped);
    let mut fixture = Fixture::new(move |_, _| {
        let guard = SetOnDrop(Arc::clone(&flag));
        async move {
            let _guard = guard;
            pending().await
        }
    });
    fixture.start();
    assert!(matches!(fixture.next_input().await, Input::ChildReady { .. }));
    fixture.stop(Shutdown::Grace(Duration::from_secs(5)));
    assert_eq!(fixture.runs.next_timer(), Some(at(5_000)));
    assert!(fixture.runs.fire_timers(at(4_999)).is_empty());
    tokio::task::yield_now().await;
    assert!(!dropped.load(Ordering::SeqCst));
    assert!(fixture.runs.fire_timers(at(5_000)).is_empty());
    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
    assert!(dropped.load(Ordering::SeqCst));
    assert!(fixture.is_idle());
}

#[tokio::test]
async fn second_stop_can_only_shorten_the_grace_period() {
    let mut fixture = Fixture::new(|_, _| pending());
    fixture.start();
    fixture.stop(Shutdown::Grace(Duration::from_secs(5)));
    fixture.stop(Shutdown::Grace(Duration::from_secs(9)));
    assert_eq!(fixture.runs.next_timer(), Some(at(5_000)));
    fixture.stop(Shutdown::Grace(Duration::from_secs(2)));
    assert_eq!(fixture.runs.next_timer(), Some(at(2_000)));
    fixture.stop(Shutdown::Immediate);
    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_child_is_stuck_a_second_after_its_abort_and_exits_when_unblocked() {
    let (let_go, held) = std_mpsc::channel::<()>();
    let held = Arc::new(std::sync::Mutex::new(held));
    let mut fixture = Fixture::new(move |_, cx| {
        let held = Arc::clone(&held);
        async move {
            cx.ready();
            held.lock().unwrap().recv()?;
            pending().await
        }
    });
    fixture.start();
    assert!(matches!(fixture.next_input().await, Input::ChildReady { .. }));
    fixture.stop(Shutdown::Immediate);
    assert!(fixture.runs.fire_timers(at(999)).is_empty());
    let stuck = fixture.runs.fire_timers(at(1_000));
    assert!(matches!(stuck.as_slice(), [Input::ChildStuck { run: RUN, .. }]), "{stuck:?}");
    fixture.stop(Shutdown::Immediate);
    assert_eq!(fixture.runs.next_timer(), None);
    let_go.send(()).unwrap();
    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
    assert!(fixture.is_idle());
}

#[tokio::test]
async fn spawned_tasks_are_dropped_before_the_exit_is_reported() {
    let dropped = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&dropped);
    let mut fixture = Fixture::new(move |_, cx| {
        let guard = SetOnDrop(Arc::clone(&flag));
        async move {
            cx.spawn(async move {
                let _guard = guard;
                pending::<()>().await;
            });
            tokio::task::yield_now().await;
            Ok(())
        }
    });
    fixture.start();
    assert_eq!(fixture.end().await.reason, ExitReason::Normal);
    assert!(dropped.load(Ordering::SeqCst));
    assert!(fixture.is_idle());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_spawned_task_makes_its_run_stuck() {
    let (let_go, held) = std_mpsc::channel::<()>();
    let held = Arc::new(std::sync::Mutex::new(held));
    let mut fixture = Fixture::new(move |_, cx| {
        let held = Arc::clone(&held);
        async move {
            let (began, seen) = tokio::sync::oneshot::channel();
            cx.spawn(async move {
                // Send from another thread, or tokio would queue the child behind this blocked
                // task.
                std::thread::spawn(move || began.send(()));
                held.lock().unwrap().recv().unwrap();
            });
            Ok(seen.await?)
        }
    });
    fixture.start();
    while fixture.runs.next_timer().is_none() {
        let notice = timeout(WITHIN, fixture.notices.recv()).await.expect("no notice").unwrap();
        fixture.runs.notice(at(0), notice);
    }
    let stuck = fixture.runs.fire_timers(at(1_000));
    assert!(matches!(stuck.as_slice(), [Input::ChildStuck { run: RUN, .. }]), "{stuck:?}");
    let_go.send(()).unwrap();
    assert_eq!(fixture.end().await.reason, ExitReason::Normal);
}

#[tokio::test]
async fn children_exit_when_their_runtime_goes_away() {
    let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
    let mut fixture = Fixture::on(runtime.handle().clone(), |_, _| pending());
    fixture.start();
    assert!(matches!(fixture.next_input().await, Input::ChildReady { .. }));
    runtime.shutdown_background();
    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
    fixture.start();
    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
}

#[tokio::test]
async fn children_are_aborted_when_their_driver_goes_away() {
    let mut fixture = Fixture::new(|_, _| pending());
    fixture.start();
    let Fixture { runs, mut notices } = fixture;
    drop(runs);
    let last = timeout(WITHIN, async {
        let mut last = None;
        while let Some(notice) = notices.recv().await {
            last = Some(notice);
        }
        last
    });
    let Some(Notice::Exited(RUN, end)) = last.await.expect("still running") else {
        panic!("no exit")
    };
    assert_eq!(end.reason, ExitReason::Aborted);
}

#[tokio::test]
async fn grant_of_a_cancelled_request_does_not_yield_a_guard() {
    let mut fixture = Fixture::new(|_, cx| async move {
        assert!(futures_util::FutureExt::now_or_never(cx.busy()).is_none());
        assert_eq!(cx.busy().await.unwrap_err(), StopReason::Terminated);
        Ok(())
    });
    fixture.start();
    assert!(matches!(fixture.next_input().await, Input::ChildBusy { number: 1, .. }));
    assert!(matches!(fixture.next_input().await, Input::ChildIdle { .. }));
    assert!(matches!(fixture.next_input().await, Input::ChildBusy { number: 2, .. }));
    fixture.runs.grant_busy(RUN, 1);
    tokio::task::yield_now().await;
    fixture.stop(Shutdown::Unbounded);
    assert_eq!(fixture.end().await.reason, ExitReason::Normal);
}

#[tokio::test]
async fn run_is_busy_until_its_last_guard_is_dropped() {
    let mut fixture = Fixture::new(|_, cx| async move {
        let first = cx.busy().await.unwrap();
        let _second = cx.busy().await.unwrap();
        drop(first);
        Ok(cx.set_status(&"still busy")?)
    });
    fixture.start();
    assert!(matches!(fixture.next_input().await, Input::ChildBusy { .. }));
    assert!(matches!(fixture.next_input().await, Input::ChildReady { .. }));
    fixture.runs.grant_busy(RUN, 1);
    assert!(matches!(fixture.next_input().await, Input::ChildSetsStatus { .. }));
    assert!(matches!(fixture.next_input().await, Input::ChildIdle { .. }));
}
