//! What an instance may do if it cannot prove that it is current.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use pogo_core::spec::{ChildSpec, Exclusivity, limits::CALLS_WAITING};
use pogo_entity::{
    Call, Cause, Consistency, Context, Entity, EntityError, EntityRef, Handlers, Reply,
};
use pogo_runtime::{ChildKinds, Exit};
use pogo_sim::{
    kit::SimCluster,
    plan::{BackendKind, Op, StoreOp},
};
use serde::{Deserialize, Serialize};

use crate::fixture::{MINUTE, SECOND};

const DEFAULT: u8 = 0;
const AVAILABLE: u8 = 1;
const QUORUM: u8 = 2;

/// A value that its alarm deletes.
#[derive(Default, Serialize, Deserialize)]
struct Session<const MODE: u8>(u32);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl<const MODE: u8> Session<MODE> {
    /// Rejects zero.
    async fn set(
        &mut self,
        (value, lifetime): (u32, Duration),
        cx: &mut Context<Self>,
    ) -> Reply<u32, ()> {
        self.0 = value;
        cx.set_alarm(lifetime);
        if value == 0 { Err(()) } else { Ok(value) }
    }

    async fn get(&self, (): (), _: &Context<Self>) -> Reply<u32, ()> {
        Ok(self.0)
    }
}

impl<const MODE: u8> Entity for Session<MODE> {
    const KIND: &str = "session";
    const CONSISTENCY: Consistency =
        if MODE == AVAILABLE { Consistency::Available } else { Consistency::Deployment };
    /// The number of alarm handlers that have run.
    type Shared = Arc<AtomicU32>;

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("set", Self::set).read("get", Self::get)
    }

    async fn alarm(&mut self, cx: &mut Context<Self>) -> Exit {
        cx.shared().fetch_add(1, Relaxed);
        cx.delete();
        Ok(())
    }

    fn configure(spec: ChildSpec) -> ChildSpec {
        if MODE == QUORUM {
            spec.exclusivity(Exclusivity::Quorum { size: 2.try_into().unwrap() })
        } else {
            spec
        }
    }
}

const HOUR: Duration = Duration::from_hours(1);

/// A cluster whose session has the value 1.
struct Setup<const MODE: u8> {
    sim: SimCluster,
    backend: BackendKind,
    alarms: Arc<AtomicU32>,
    holder: &'static str,
    other: &'static str,
}

impl<const MODE: u8> Setup<MODE> {
    fn new(backend: BackendKind, seed: u64, lifetime: Duration) -> Self {
        let alarms = Arc::<AtomicU32>::default();
        let shared = Arc::clone(&alarms);
        let kinds = move || ChildKinds::default().kind(Session::<MODE>::kind(Arc::clone(&shared)));
        let sim = SimCluster::over(backend, 3, seed, kinds).unwrap();
        let mut setup = Self { sim, backend, alarms, holder: "m0", other: "m1" };
        setup
            .call("m0", move |it| {
                it.write(Session::set, (1, lifetime)).key("first").within(MINUTE / 2)
            })
            .unwrap();
        setup.sim.run_for(SECOND).unwrap();
        let holder = setup.sim.holders("session/a").unwrap().remove(0);
        for name in ["m0", "m1", "m2"] {
            *if name == holder.as_str() { &mut setup.holder } else { &mut setup.other } = name;
        }
        setup
    }

    fn call(
        &mut self,
        via: &str,
        build: impl FnOnce(&EntityRef<Session<MODE>>) -> Call<'_, Session<MODE>, u32, ()>
        + Send
        + 'static,
    ) -> Result<u32, EntityError<()>> {
        let session = Session::named(&self.sim.supervisor(via).unwrap(), "a").unwrap();
        self.sim.block_on(async move { build(&session).await }).unwrap()
    }

    fn get(&mut self, via: &str) -> Result<u32, EntityError<()>> {
        self.call(via, |it| it.read(Session::get, ()))
    }

    fn set(&mut self, via: &str, value: u32) -> Result<u32, EntityError<()>> {
        self.call(via, move |it| it.write(Session::set, (value, HOUR)))
    }

    /// Isolates the holder, and lets its successor store the value 2.
    fn outdate_holder(&mut self) {
        if self.backend == BackendKind::Store {
            self.sim
                .happen(Op::Store(StoreOp::CutOff(self.holder.parse().unwrap(), true)))
                .unwrap();
        } else {
            self.sim.cut(&[&[self.holder]]).unwrap();
        }
        self.sim.run_for(SECOND * 15).unwrap();
        assert_eq!(self.set(self.other, 2), Ok(2));
    }
}

#[test]
fn isolated_holder_gives_no_reply_or_rejection_and_runs_no_alarm() {
    for backend in [BackendKind::Store, BackendKind::Hub] {
        let mut setup = Setup::<DEFAULT>::new(backend, 1, SECOND * 20);
        setup.outdate_holder();
        setup.sim.run_for(SECOND * 10).unwrap();
        assert_eq!(setup.alarms.load(Relaxed), 0, "{backend:?}");
        let mut setup = Setup::<DEFAULT>::new(backend, 1, HOUR);
        setup.outdate_holder();
        assert!(setup.get(setup.holder).unwrap_err().is_retryable(), "{backend:?}");
        assert!(setup.set(setup.holder, 0).unwrap_err().is_retryable(), "{backend:?}");
    }
}

#[test]
fn isolated_holder_of_a_deleted_entity_does_not_report_it_missing() {
    for backend in [BackendKind::Store, BackendKind::Hub] {
        let mut setup = Setup::<DEFAULT>::new(backend, 1, Duration::ZERO);
        assert_eq!(setup.get(setup.holder), Err(EntityError::Missing));
        setup.outdate_holder();
        assert!(setup.get(setup.holder).unwrap_err().is_retryable(), "{backend:?}");
    }
}

#[test]
fn stale_read_returns_the_stored_state_of_an_isolated_holder() {
    let mut setup = Setup::<DEFAULT>::new(BackendKind::Store, 1, HOUR);
    setup.outdate_holder();
    setup.set(setup.holder, 3).unwrap_err();
    assert_eq!(setup.call(setup.holder, |it| it.read(Session::get, ()).stale()), Ok(1));
}

#[test]
fn isolated_holder_of_an_available_kind_still_answers() {
    let mut setup = Setup::<AVAILABLE>::new(BackendKind::Store, 1, HOUR);
    setup.outdate_holder();
    assert_eq!(setup.get(setup.holder), Ok(1));
    assert_eq!(setup.set(setup.holder, 0), Err(EntityError::Rejected(())));
}

#[test]
fn reads_that_wait_for_a_write_are_bounded() {
    let mut setup = Setup::<AVAILABLE>::new(BackendKind::Store, 1, HOUR);
    setup.sim.happen(Op::Store(StoreOp::Outage(true))).unwrap();
    setup.call(setup.holder, |it| it.write(Session::set, (2, HOUR)).key("k")).unwrap_err();
    let session = Session::<AVAILABLE>::named(&setup.sim.supervisor(setup.holder).unwrap(), "a");
    let session = session.unwrap();
    let mut reads = Vec::new();
    // The entity and its mailbox each hold one limit's worth.
    for _ in 0..3 {
        for _ in 0..CALLS_WAITING {
            let session = session.clone();
            reads.push(setup.sim.spawn(async move { session.read(Session::get, ()).await }));
        }
        setup.sim.run_for(SECOND / 10).unwrap();
    }
    let last = setup.sim.finished(reads.pop().unwrap());
    assert_eq!(last.and_then(|it| it.unwrap_err().cause()), Some(Cause::Busy));
}

#[test]
fn inherited_write_survives_once_a_quorum_instance_has_replied_from_it() {
    let mut inherited = 0;
    for seed in 0..8 {
        let mut setup = Setup::<QUORUM>::new(BackendKind::Gossip, seed, HOUR);
        setup.sim.cut(&[&["m0"], &["m1"], &["m2"]]).unwrap();
        assert!(setup.set(setup.holder, 2).unwrap_err().may_have_applied());
        setup.sim.run_for(MINUTE / 2).unwrap();
        setup.sim.heal();
        let seen = (0..20).find_map(|_| setup.get(setup.holder).ok()).unwrap();
        inherited += u32::from(seen == 2);
        setup.sim.crash(setup.holder).unwrap();
        setup.sim.run_for(MINUTE).unwrap();
        assert_eq!(setup.get(setup.other), Ok(seen), "seed {seed}");
    }
    assert!(inherited > 0);
}

#[test]
fn deletion_by_an_isolated_alarm_loses_to_the_write_of_a_client() {
    let mut setup = Setup::<DEFAULT>::new(BackendKind::Gossip, 1, SECOND * 30);
    setup.outdate_holder();
    setup.sim.run_for(MINUTE / 2).unwrap();
    assert_eq!(setup.get(setup.holder), Err(EntityError::Missing));
    setup.sim.heal();
    setup.sim.run_for(MINUTE).unwrap();
    assert_eq!([setup.get(setup.holder), setup.get(setup.other)], [Ok(2), Ok(2)]);
}
