//! Tests idle children, alarms and supervisor handles in a simulated cluster.

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName},
    node::{Listing, Status},
    spec::ChildSpec,
};
use pogo_runtime::{Callable, Child, ChildContext, ChildKinds, Exit, internal};
use pogo_sim::{kit::SimCluster, plan::BackendKind};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_hours(1);
const ID: &str = "session/a";
/// A session with this value expires before it becomes idle.
const BRIEF: &str = "brief";

/// Stores a string, goes idle after a minute, and deletes itself three hours after the last write.
struct Session;

impl Child for Session {
    const KIND: &'static str = "session";
    type Args = ();
    type State = String;

    async fn run(&self, (): (), cx: ChildContext<String>) -> Exit {
        let mut value = cx.inherited()?.unwrap_or_default();
        cx.stop_when_idle(MINUTE);
        cx.ready();
        loop {
            tokio::select! {
                biased;
                _ = cx.alarm() => {
                    cx.finished();
                    return Ok(());
                }
                next = cx.next_request::<Self>() => {
                    let Some((write, reply)) = next else { return Ok(cx.hand_over(&value)?) };
                    if let Some(written) = write {
                        value = written;
                        cx.set_alarm(if value == BRIEF { MINUTE * 3 / 4 } else { HOUR * 3 }).await?;
                        cx.checkpoint(&value).await?;
                    }
                    reply.send(value.clone());
                }
            }
        }
    }
}

impl Callable for Session {
    type Request = Option<String>;
    type Reply = String;
}

/// Creates a session through its own supervisor, and terminates it when its own alarm is due.
struct Visitor;

impl Child for Visitor {
    const KIND: &'static str = "visitor";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext<()>) -> Exit {
        cx.ready();
        let supervisor = cx.supervisor()?;
        let session = supervisor.on_demand::<Session>("a", &())?;
        session.call(&Some("visited".to_owned())).await?;
        cx.set_alarm(Duration::from_secs(10)).await?;
        cx.alarm().await;
        supervisor.terminate_child(session.id()).await?;
        cx.stopping().await;
        Ok(())
    }
}

fn cluster(backend: BackendKind) -> SimCluster {
    SimCluster::over(backend, 3, 5, || ChildKinds::default().kind(Session)?.kind(Visitor)).unwrap()
}

/// Calls the session through `via`, which creates or wakes it if necessary.
fn visit(cluster: &mut SimCluster, via: &str, write: Option<&str>) -> String {
    let session = cluster.supervisor(via).unwrap().on_demand::<Session>("a", &()).unwrap();
    let write = write.map(str::to_owned);
    cluster.block_on(async move { session.call(&write).await }).unwrap().unwrap()
}

fn status(cluster: &mut SimCluster, via: &str) -> Option<Status> {
    let supervisor = cluster.supervisor(via).unwrap();
    let id = ChildId::new(ID).unwrap();
    let child = cluster.block_on(async move { internal::lookup_child(&supervisor, &id).await });
    child.unwrap().unwrap().map(|it| it.status)
}

#[test]
fn session_goes_idle_survives_a_crash_and_expires_by_its_alarm() {
    let mut cluster = cluster(BackendKind::Hub);
    assert_eq!(visit(&mut cluster, "m0", Some("cart")), "cart");
    let holder = cluster.holders(ID).unwrap().remove(0);
    cluster.run_for(MINUTE * 2).unwrap();
    cluster.settle().unwrap();
    assert_eq!(status(&mut cluster, "m0"), Some(Status::Idle));

    cluster.crash(holder.as_str()).unwrap();
    cluster.run_for(HOUR).unwrap();
    let via = cluster.members().remove(0);
    assert_eq!(visit(&mut cluster, via.as_str(), None), "cart");
    cluster.run_for(HOUR + MINUTE * 55).unwrap();
    assert_eq!(status(&mut cluster, via.as_str()), Some(Status::Idle));

    cluster.run_for(MINUTE * 5).unwrap();
    cluster.settle().unwrap();
    assert_eq!(status(&mut cluster, via.as_str()), None);
    assert_eq!(visit(&mut cluster, via.as_str(), None), "");
    cluster.settle().unwrap();
}

/// Lets the first holder of a session miss a write and reach the old alarm.
fn outlive_holder(backend: BackendKind, fault: impl Fn(&mut SimCluster, &str, &[&str])) {
    let mut cluster = cluster(backend);
    visit(&mut cluster, "m0", Some(BRIEF));
    let holder = cluster.holders(ID).unwrap().remove(0);
    let members = cluster.members();
    let others: Vec<_> =
        members.iter().filter(|it| **it != holder).map(MemberName::as_str).collect();
    fault(&mut cluster, holder.as_str(), &others);
    cluster.run_for(MINUTE / 2).unwrap();
    visit(&mut cluster, others[0], Some("latest"));
    cluster.run_for(MINUTE / 2).unwrap();
    cluster.heal();
    cluster.run_for(MINUTE / 2).unwrap();
    cluster.settle().unwrap();
    assert_eq!(visit(&mut cluster, others[0], None), "latest", "{backend:?}");
}

#[test]
fn outdated_alarm_does_not_delete_a_live_session() {
    for backend in [BackendKind::Hub, BackendKind::Store, BackendKind::Gossip] {
        outlive_holder(backend, |cluster, holder, others| {
            cluster.cut(&[others, &[holder]]).unwrap();
        });
        outlive_holder(backend, |cluster, holder, _| cluster.pause(holder, MINUTE).unwrap());
    }
}

/// Takes longer for its alarm than its grace period lasts, and counts the handlers that have ended.
struct SlowMailer;

impl Child for SlowMailer {
    const KIND: &'static str = "mailer";
    type Args = ();
    type State = u64;

    async fn run(&self, (): (), cx: ChildContext<u64>) -> Exit {
        let mut sent = cx.inherited()?.unwrap_or(0);
        cx.ready();
        loop {
            tokio::select! {
                biased;
                _ = cx.alarm() => {
                    assert_eq!(cx.alarm_time().await?, None);
                    tokio::time::sleep(MINUTE / 3).await;
                    sent += 1;
                }
                next = cx.next_request::<Self>() => {
                    let Some(((), reply)) = next else { return Ok(cx.hand_over(&sent)?) };
                    cx.set_alarm(Duration::ZERO).await?;
                    reply.send(sent);
                }
            }
        }
    }
}

impl Callable for SlowMailer {
    type Request = ();
    type Reply = u64;
}

#[test]
fn drain_waits_for_an_alarm_handler() {
    let mut cluster =
        SimCluster::over(BackendKind::Store, 3, 5, || ChildKinds::default().kind(SlowMailer))
            .unwrap();
    cluster.start_child(ChildSpec::new::<SlowMailer>("a", &()).unwrap()).unwrap();
    cluster.settle().unwrap();
    assert_eq!(cluster.call::<SlowMailer>("m0", "mailer/a", &()).unwrap(), 0);
    cluster.run_for(MINUTE / 6).unwrap();
    let holder = cluster.holders("mailer/a").unwrap().remove(0);
    cluster.drain(holder.as_str(), MINUTE).unwrap();
    cluster.run_for(MINUTE / 5).unwrap();
    let successor = cluster.holders("mailer/a").unwrap().remove(0);
    assert_ne!(successor, holder);
    assert_eq!(cluster.call::<SlowMailer>(successor.as_str(), "mailer/a", &()).unwrap(), 1);
}

#[test]
fn child_creates_calls_and_terminates_another_child() {
    for backend in [BackendKind::Hub, BackendKind::Store, BackendKind::Gossip] {
        let mut cluster = cluster(backend);
        cluster.start_child(ChildSpec::new::<Visitor>("x", &()).unwrap()).unwrap();
        cluster.run_for(Duration::from_secs(5)).unwrap();
        assert_eq!(cluster.call::<Session>("m1", ID, &None).unwrap(), "visited");
        cluster.run_for(Duration::from_secs(10)).unwrap();
        cluster.settle().unwrap();
        let supervisor = cluster.supervisor("m2").unwrap();
        let listed =
            cluster.block_on(async move { supervisor.which_children(Listing::Global).await });
        assert_eq!(listed.unwrap().unwrap().len(), 1, "{backend:?}");
    }
}

#[test]
fn cluster_settles_with_a_paused_child() {
    let mut cluster = cluster(BackendKind::Hub);
    cluster.start_child(ChildSpec::new::<Session>("a", &()).unwrap()).unwrap();
    cluster.settle().unwrap();
    let supervisor = cluster.supervisor("m1").unwrap();
    let id = ChildId::new(ID).unwrap();
    let paused = cluster.block_on(async move { supervisor.pause_child(&id).await });
    assert!(paused.unwrap().unwrap());
    cluster.settle().unwrap();
    assert_eq!(status(&mut cluster, "m2"), Some(Status::Paused));
}

#[test]
fn handles_of_crashed_members_fail() {
    let mut cluster = cluster(BackendKind::Hub);
    let supervisor = cluster.supervisor("m0").unwrap();
    cluster.crash("m0").unwrap();
    assert!(cluster.block_on(async move { supervisor.members().await }).unwrap().is_err());
}
