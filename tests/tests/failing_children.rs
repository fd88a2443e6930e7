//! Runs one faulty child among 100 healthy ones on three members. The fault must be visible on
//! every member and affect nothing else.

use std::{
    future::pending,
    sync::{Arc, Condvar, Mutex},
    time::Duration,
};

use futures_util::future::join_all;
use pogo::{
    Args, Child, ChildContext, ChildId, ChildInfo, ChildSpec, Exit, Shutdown, Status, StopReason,
    Supervisor,
    cluster::{MemberId, Terminated},
    monitor::{Event, Events, ExitReason},
};

use crate::cluster::{
    Cluster, Ledger, WITHIN, accepted, eventually, listen, members_of, next, owner_among, running,
    seen, started, steady, steady_specs, wait_for_members,
};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// A child that misbehaves in the way that its argument selects.
struct Faulty {
    ledger: Ledger,
    gate: Gate,
}

impl Child for Faulty {
    const KIND: &'static str = "rogue";
    type Args = String;
    type State = ();

    async fn run(&self, args: String, cx: ChildContext) -> Exit {
        let _span = self.ledger.open(&cx, 0);
        match args.as_str() {
            "fails" => Err("no luck".into()),
            "panics" => panic!("lost my head"),
            "hangs" => pending().await,
            "blocks in start" => {
                self.gate.wait();
                pending().await
            }
            "ignores" => {
                cx.ready();
                pending().await
            }
            "blocks" => {
                cx.ready();
                self.gate.wait();
                pending().await
            }
            other => panic!("unknown: {other}"),
        }
    }
}

/// Blocks threads until it is opened, at the latest when the test ends.
#[derive(Debug, Clone, Default)]
struct Gate(Arc<(Mutex<bool>, Condvar)>);

impl Gate {
    fn wait(&self) {
        let (open, opened) = &*self.0;
        let guard = open.lock().expect("lock poisoned");
        drop(opened.wait_while(guard, |open| !*open).expect("lock poisoned"));
    }

    fn open(&self) {
        let (open, opened) = &*self.0;
        *open.lock().expect("lock poisoned") = true;
        opened.notify_all();
    }
}

/// Three members with 100 healthy children, to which a test adds a faulty child.
struct Fixture {
    cluster: Cluster,
    gate: Gate,
    members: [Supervisor; 3],
    streams: [Events; 3],
    ids: Vec<ChildId>,
    identities: Vec<MemberId>,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.gate.open();
    }
}

impl Fixture {
    async fn new(test: &str) -> Self {
        let cluster = Cluster::new(test);
        let gate = Gate::default();
        // A panic can take longer than the short timeout to print its backtrace.
        let start_timeout = if test == "panics" { WITHIN } else { Duration::from_millis(500) };
        let members = join_all(NAMES.map(|name| {
            let faulty = Faulty { ledger: cluster.ledger.clone(), gate: gate.clone() };
            let builder = cluster.builder(name).kind(faulty);
            let builder = builder.restart_intensity(2, Duration::from_secs(60));
            started(builder.start_timeout(start_timeout))
        }));
        let members: [Supervisor; 3] = members.await.try_into().expect("expected three members");
        wait_for_members(&members).await;
        let (specs, ids) = steady_specs("c", 100);
        accepted(&members[0], specs).await;
        let [a, b, c] = &members;
        cluster.settled(&[a, b, c], &ids).await;
        let streams = [listen(a).await, listen(b).await, listen(c).await];
        let identities = members_of(a).await.into_iter().map(|it| it.id).collect();
        Self { cluster, gate, members, streams, ids, identities }
    }

    /// Starts the faulty child. Returns its spec and its owner's index.
    async fn add(&self, does: &str) -> (ChildSpec, usize) {
        let spec = ChildSpec::new::<Faulty>("r", &does.to_owned()).expect("valid spec");
        let spec = spec.shutdown(Shutdown::Grace(Duration::from_millis(300)));
        let owner = owner_among(&spec.id, &NAMES);
        accepted(&self.members[0], [spec.clone()]).await;
        (spec, NAMES.iter().position(|name| *name == owner).expect("the owner should be a member"))
    }

    /// Waits until the child's status satisfies `is` on every member.
    async fn all_show(&self, id: &ChildId, what: &str, is: impl Fn(&Status) -> bool) {
        for member in &self.members {
            eventually(what, async || {
                let child = seen(member, id).await;
                if child.as_ref().is_some_and(|it| is(&it.status)) { Ok(()) } else { Err(child) }
            })
            .await;
        }
    }

    /// Waits for the next child exit on member `owner` and returns the reason.
    async fn exit(&mut self, owner: usize) -> ExitReason {
        next(&mut self.streams[owner], |event| match event {
            Event::RunExited { reason, completed, .. } => {
                assert!(!completed);
                Some(reason)
            }
            _ => None,
        })
        .await
    }

    /// Asserts that the members and the healthy children were unaffected.
    async fn unharmed(&mut self) {
        for member in &self.members {
            let now: Vec<_> = members_of(member).await.into_iter().map(|it| it.id).collect();
            assert_eq!(now, self.identities);
        }
        for id in &self.ids {
            let child = running(&self.members[0], id).await;
            assert_eq!(child.restarts, 0, "{child:?}");
            assert_eq!(self.cluster.ledger.of(id).len(), 1, "{id} was restarted");
        }
        // Every member can still start children, including the faulty child's owner.
        let mut late = Vec::new();
        for name in NAMES {
            let mut names = (0..).map(|n| steady(&format!("late{n}")));
            late.push(
                names
                    .find(|it| owner_among(&it.id, &NAMES) == name)
                    .expect("the iterator is infinite"),
            );
        }
        let ids: Vec<_> = late.iter().map(|spec| spec.id.clone()).collect();
        accepted(&self.members[1], late).await;
        for id in &ids {
            let child = running(&self.members[2], id).await;
            assert_eq!(
                child.member.expect("child should have a member").as_str(),
                owner_among(id, &NAMES)
            );
        }
    }

    /// Terminates the faulty child through a member that does not run it.
    async fn terminate(&self, id: &ChildId, owner: usize) {
        let ended = self.members[(owner + 1) % 3]
            .terminate_child(id)
            .await
            .expect("terminate_child failed");
        assert_eq!(ended, Terminated::Accepted);
    }

    async fn gone(&self, id: &ChildId) {
        for member in &self.members {
            member.wait_gone(id, WITHIN).await.expect("wait_gone failed");
        }
    }
}

/// Checks that a repeatedly failing child backs off and is then quarantined with `reason`.
async fn keeps_ending(does: &str, reason: ExitReason) {
    let mut fixture = Fixture::new(does).await;
    let (faulty, owner) = fixture.add(does).await;
    let why = reason.to_string();
    let mut backed_off = false;
    let observer = (owner + 1) % 3;
    let last = next(&mut fixture.streams[observer], |event| match event {
        Event::Child(ChildInfo { id, status, .. }) if id == faulty.id => match status {
            Status::Backoff { last } => {
                assert_eq!(last, why);
                backed_off = true;
                None
            }
            Status::Quarantined { last } => Some(last),
            _ => None,
        },
        _ => None,
    })
    .await;
    assert!(backed_off, "backoff should precede quarantine");
    assert_eq!(last, why);
    for _ in 0..3 {
        assert_eq!(fixture.exit(owner).await, reason);
    }
    fixture.all_show(&faulty.id, "quarantine", |it| matches!(it, Status::Quarantined { .. })).await;
    assert_eq!(fixture.cluster.ledger.of(&faulty.id).len(), 3, "one start and two restarts");
    fixture.unharmed().await;
    fixture.terminate(&faulty.id, owner).await;
    fixture.gone(&faulty.id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failing_child_backs_off_into_quarantine_and_harms_no_sibling() {
    keeps_ending("fails", ExitReason::Failed("no luck".to_owned())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panicking_child_backs_off_into_quarantine_and_harms_no_sibling() {
    keeps_ending("panics", ExitReason::Panicked("lost my head".to_owned())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_that_hangs_in_its_start_is_aborted_and_quarantined_and_harms_no_sibling() {
    let mut fixture = Fixture::new("hangs").await;
    let (faulty, owner) = fixture.add("hangs").await;
    fixture.all_show(&faulty.id, "the child starts", |it| *it == Status::Starting).await;
    for _ in 0..3 {
        let stop_reason = next(&mut fixture.streams[owner], |event| match event {
            Event::RunStopping { reason, .. } => Some(reason),
            _ => None,
        })
        .await;
        assert_eq!(stop_reason, StopReason::Restarted);
        assert_eq!(fixture.exit(owner).await, ExitReason::Aborted);
    }
    let last = ExitReason::StartTimeout.to_string();
    let quarantined = Status::Quarantined { last };
    fixture.all_show(&faulty.id, "quarantine", |it| *it == quarantined).await;
    fixture.unharmed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_that_ignores_its_stop_is_aborted_after_its_grace_and_harms_no_sibling() {
    let mut fixture = Fixture::new("ignores").await;
    let (faulty, owner) = fixture.add("ignores").await;
    fixture.all_show(&faulty.id, "the child runs", |it| *it == Status::Running).await;
    fixture.terminate(&faulty.id, owner).await;
    let stop_reason = next(&mut fixture.streams[owner], |event| match event {
        Event::RunStopping { reason, .. } => Some(reason),
        _ => None,
    })
    .await;
    assert_eq!(stop_reason, StopReason::Terminated);
    assert_eq!(fixture.exit(owner).await, ExitReason::Aborted);
    fixture.gone(&faulty.id).await;
    let run = fixture.cluster.ledger.of(&faulty.id).remove(0);
    assert!(run.ended.is_some(), "the run should have ended");
    fixture.unharmed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn child_that_blocks_its_thread_is_shown_as_stuck_and_harms_no_sibling() {
    let mut fixture = Fixture::new("blocks").await;
    let (faulty, owner) = fixture.add("blocks").await;
    fixture.all_show(&faulty.id, "the child runs", |it| *it == Status::Running).await;
    assert!(fixture.members[owner].restart_child(&faulty.id).await.expect("restart_child failed"));
    fixture.all_show(&faulty.id, "the child is stuck", |it| *it == Status::Stuck).await;
    fixture.unharmed().await;
    assert_eq!(fixture.cluster.ledger.of(&faulty.id).len(), 1, "no second instance should start");

    fixture.terminate(&faulty.id, owner).await;
    fixture.gate.open();
    assert_eq!(fixture.exit(owner).await, ExitReason::Aborted);
    fixture.gone(&faulty.id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn child_that_blocks_its_thread_in_its_start_is_shown_as_stuck_and_harms_no_sibling() {
    let mut fixture = Fixture::new("blocks-in-start").await;
    let (faulty, owner) = fixture.add("blocks in start").await;
    fixture.all_show(&faulty.id, "the child is stuck", |it| *it == Status::Stuck).await;
    fixture.unharmed().await;
    fixture.gate.open();
    assert_eq!(fixture.exit(owner).await, ExitReason::Aborted);
    let last = ExitReason::StartTimeout.to_string();
    fixture.all_show(&faulty.id, "the child is retried", |it| *it != Status::Stuck).await;
    let quarantined = Status::Quarantined { last };
    fixture.all_show(&faulty.id, "quarantine", |it| *it == quarantined).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undecodable_args_quarantine_the_child_and_harm_no_sibling() {
    // The requesting member does not register the kind, so it cannot validate the arguments.
    let cluster = Cluster::new("undecodable");
    let client = cluster.member("asker").await;
    let faulty = Faulty { ledger: cluster.ledger.clone(), gate: Gate::default() };
    let builder = cluster.builder("host").kind(faulty);
    let host = started(builder.restart_intensity(1, Duration::from_secs(60))).await;
    wait_for_members(&[client.clone(), host.clone()]).await;
    let spec = ChildSpec::of_kind(
        "odd".parse().expect("valid id"),
        "rogue".parse().expect("valid kind"),
        Args::new(&7).expect("valid args"),
    );
    let sibling = steady("sibling");
    accepted(&client, [sibling.clone(), spec.clone()]).await;
    for member in [&client, &host] {
        eventually("the child is quarantined with the reason", async || {
            let child = seen(member, &spec.id).await;
            match child.as_ref().map(|it| &it.status) {
                Some(Status::Quarantined { last }) if last.contains("expected a string") => Ok(()),
                _ => Err(child),
            }
        })
        .await;
    }
    assert_eq!(running(&client, &sibling.id).await.restarts, 0);
    assert_eq!(cluster.ledger.of(&sibling.id).len(), 1);
}
