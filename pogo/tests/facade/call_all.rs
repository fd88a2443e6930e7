//! `call_all` returns a result for each child of a kind.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use pogo::{CallError, error::CallAllError, prelude::*};
use tokio::sync::{Barrier, Notify};

use crate::{Idle, WITHIN, member};

/// Replies with the name of its member. Its argument selects what it does before that.
#[derive(Clone)]
struct Worker(Arc<Shared>);

struct Shared {
    /// Lets two workers with the argument `paired` reply together.
    pair: Barrier,
    unanswered: AtomicUsize,
    max_unanswered: AtomicUsize,
    /// Notified when a worker with the argument `moving` is asked to stop.
    stopping: Notify,
    /// Lets that worker stop.
    release: Notify,
}

impl Worker {
    fn new() -> Self {
        Self(Arc::new(Shared {
            pair: Barrier::new(2),
            unanswered: AtomicUsize::new(0),
            max_unanswered: AtomicUsize::new(0),
            stopping: Notify::new(),
            release: Notify::new(),
        }))
    }

    async fn wait_for_partner(&self) {
        let unanswered = self.0.unanswered.fetch_add(1, Ordering::SeqCst) + 1;
        self.0.max_unanswered.fetch_max(unanswered, Ordering::SeqCst);
        self.0.pair.wait().await;
        self.0.unanswered.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Callable for Worker {
    type Request = ();
    type Reply = String;
}

impl Child for Worker {
    const KIND: &'static str = "worker";
    type Args = String;
    type State = ();

    async fn run(&self, args: String, cx: ChildContext) -> Exit {
        cx.ready();
        if args == "no-mailbox" {
            cx.stopping().await;
            return Ok(());
        }

        while let Some(((), reply)) = cx.next_request::<Self>().await {
            match args.as_str() {
                "hanging" => pending().await,
                "paired" => self.wait_for_partner().await,
                _ => {}
            }
            reply.send(cx.member().to_string());
        }

        if args == "moving" {
            self.0.stopping.notify_one();
            self.0.release.notified().await;
        }
        Ok(())
    }
}

async fn start_worker(member: &Supervisor, name: &str, behaviour: &str) -> ChildId {
    let spec = ChildSpec::new::<Worker>(name, &behaviour.to_owned()).unwrap();
    let id = spec.id.clone();
    member.start_child(spec).await.unwrap();
    member.wait_running(&id, WITHIN).await.unwrap();
    id
}

#[tokio::test]
async fn each_worker_of_the_kind_has_its_own_result() {
    let member = member("memory://call-all?name=a").kind(Worker::new()).start().await.unwrap();
    member.start_child(ChildSpec::new::<Idle>("other", &String::new()).unwrap()).await.unwrap();
    assert!(member.call_all::<Worker>(&()).await.unwrap().is_empty());

    let hanging = start_worker(&member, "1", "hanging").await;
    let without_mailbox = start_worker(&member, "2", "no-mailbox").await;
    let paused = start_worker(&member, "3", "").await;
    let working = start_worker(&member, "4", "").await;
    member.pause_child(&paused).await.unwrap();
    let mut status = member.watch(&paused).await.unwrap();
    while status.latest().is_none_or(|child| child.status != pogo::Status::Paused) {
        assert!(status.changed().await);
    }

    // The working child is called last, after the others have used up their timeouts.
    let call = member.call_all::<Worker>(&()).within(Duration::from_secs(1)).concurrency(2);
    let results = call.await.unwrap();

    assert_eq!(results.len(), 4, "{results:?}");
    let error = |id| results[id].as_ref().unwrap_err();
    assert!(matches!(error(&hanging), CallError::Timeout { may_have_run: true, .. }));
    assert!(matches!(error(&without_mailbox), CallError::Timeout { may_have_run: false, .. }));
    assert!(matches!(error(&paused), CallError::Paused { .. }));
    assert_eq!(results[&working].as_ref().unwrap(), "a");
}

#[tokio::test]
async fn calls_run_concurrently_up_to_the_limit() {
    let worker = Worker::new();
    let member = member("memory://call-all-limit").kind(worker.clone()).start().await.unwrap();
    for number in 0..8 {
        start_worker(&member, &number.to_string(), "paired").await;
    }

    let results = member.call_all::<Worker>(&()).within(WITHIN).concurrency(2).await.unwrap();

    assert_eq!(results.values().flatten().count(), 8, "{results:?}");
    assert_eq!(worker.0.max_unanswered.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn moving_worker_replies_from_its_new_member() {
    let worker = Worker::new();
    let join = |name| member("memory://call-all-move").name(name).kind(worker.clone()).start();
    let old = join("old").await.unwrap();
    let id = start_worker(&old, "1", "moving").await;
    let new = join("new").await.unwrap();
    new.ready().await.unwrap();

    let leaving = tokio::spawn(old.leave().into_future());
    worker.0.stopping.notified().await;

    // A concurrency of zero must not block the call.
    let call = new.call_all::<Worker>(&()).within(WITHIN).concurrency(0);
    let (results, ()) = tokio::join!(call, async { worker.0.release.notify_one() });

    assert_eq!(results.unwrap()[&id].as_ref().unwrap(), "new");
    leaving.await.unwrap();
}

#[tokio::test]
async fn member_that_cannot_list_the_workers_returns_an_error() {
    let member = member("memory://call-all-unready").min_members(2).start().await.unwrap();

    let error = member.call_all::<Worker>(&()).within(Duration::from_millis(10)).await.unwrap_err();
    assert!(matches!(error, CallAllError::NotReady { .. }), "{error}");

    member.shutdown().await;
    let error = member.call_all::<Worker>(&()).await.unwrap_err();
    assert!(matches!(error, CallAllError::Stopped(_)), "{error}");
}
