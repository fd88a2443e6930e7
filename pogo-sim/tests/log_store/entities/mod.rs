//! Whole supervisors serve entities under faults, and Porcupine checks the responses.

mod history;

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
    time::Duration,
};

use futures_util::future::{BoxFuture, join_all};
use pogo_core::{
    runtime::{MemoryOnly, StateChoice, Supervisor, internal::start_in_virtual_time},
    spec::Exclusivity,
};
use pogo_entity::{Context, Entity, EntityError, Handlers, Reply};
use serde::{Deserialize, Serialize};

use self::history::{Call, is_linearizable};
use crate::{
    faults::{self, DURATION, MEMBERS},
    store::{Backend, SCOPE, Server, TTL},
    virtual_time::{SECOND, for_each_seed, pass, run, trace},
};

const ENTITIES: usize = 3;

/// A list of unique numbers, so that each response shows all earlier writes.
#[derive(Default, Serialize, Deserialize)]
struct List(Vec<u32>);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl List {
    async fn push(&mut self, number: u32, _: &mut Context<Self>) -> Reply<Vec<u32>> {
        self.0.push(number);
        Ok(self.0.clone())
    }

    async fn get(&self, (): (), _: &Context<Self>) -> Reply<Vec<u32>> {
        Ok(self.0.clone())
    }
}

impl Entity for List {
    const KIND: &str = "list";
    const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("push", Self::push).read("get", Self::get)
    }
}

struct Run {
    backend: Arc<Backend>,
    server: Server,
    loses_data: bool,
    is_strict: bool,
    reads_stale: bool,
    members: [RefCell<Option<Supervisor<MemoryOnly>>>; MEMBERS.len()],
    histories: [RefCell<Vec<Call>>; ENTITIES],
    /// Numbers the writes, and orders the starts and ends of calls.
    ticks: Cell<u32>,
    is_healed: Cell<bool>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let backend = Backend::new(seed);
        Self {
            server: backend.server(),
            backend,
            loses_data: seed.is_multiple_of(3),
            is_strict: seed.is_multiple_of(4),
            reads_stale: false,
            members: Default::default(),
            histories: Default::default(),
            ticks: Cell::new(0),
            is_healed: Cell::new(false),
        }
    }

    fn tick(&self) -> u32 {
        self.ticks.replace(self.ticks.get() + 1)
    }

    async fn start(&self, name: &str) -> (Supervisor<MemoryOnly>, BoxFuture<'static, ()>) {
        loop {
            let mut builder = Supervisor::builder(SCOPE)
                .membership(Arc::<Backend>::clone(&self.backend))
                .name(name)
                .kind(List::kind(()));
            if self.is_strict {
                builder = builder.exclusivity(Exclusivity::Strict);
            }

            let clock = Arc::clone(&self.server.clock);
            match start_in_virtual_time(builder, clock, self.server.random_u64()).await {
                Ok(started) => return started,
                Err(_) => pass(SECOND).await,
            }
        }
    }

    /// Runs one process after another under the same name. Each one crashes or leaves.
    async fn run_member(&self, index: usize) {
        loop {
            let (member, driver) = self.start(MEMBERS[index]).await;
            let driver = tokio::spawn(driver);
            self.members[index].replace(Some(member.clone()));

            // Only running members can write lost state back.
            pass(self.server.up_to(DURATION * 2)).await;
            if self.loses_data || self.is_healed.get() {
                driver.await.unwrap();
                panic!("a member has stopped by itself");
            }

            self.members[index].take();
            if self.server.chance(50) {
                member.shutdown().await;
            }
            driver.abort();
            assert!(!driver.await.is_err_and(|error| error.is_panic()));
        }
    }

    async fn run_client(&self, member: usize) {
        while !self.is_healed.get() {
            pass(self.server.up_to(SECOND * 2)).await;
            if self.members[member].borrow().is_some() {
                let entity = self.server.below(ENTITIES);
                drop(self.call(member, entity, self.server.chance(50), TTL).await);
            }
        }
    }

    /// Makes a call, and adds it to the entity's history.
    async fn call(
        &self,
        member: usize,
        entity: usize,
        is_write: bool,
        within: Duration,
    ) -> Result<(), EntityError> {
        let member = self.members[member].borrow().clone().expect("the member has not joined");
        let list = List::named(&member, entity).unwrap();

        let began = self.tick();
        let result = match (is_write, self.server.chance(50)) {
            (true, true) => {
                list.write(List::push, began).key(began.to_string()).within(within).await
            }
            (true, false) => list.write(List::push, began).within(within).await,
            _ if self.reads_stale => list.read(List::get, ()).stale().within(within).await,
            _ => list.read(List::get, ()).within(within).await,
        };

        trace(format_args!("call {began} to list {entity}: {result:?}"));

        let response = match &result {
            Ok(list) => Some(list.clone()),
            Err(EntityError::Missing) => Some(Vec::new()),
            Err(error) if error.may_have_applied() => None,
            Err(_) => return result.map(drop),
        };

        let call = Call {
            began,
            ended: self.tick(),
            pushed: is_write.then_some(began),
            response,
            follows_loss: self.has_lost_data(),
        };
        self.histories[entity].borrow_mut().push(call);
        result.map(drop)
    }

    fn has_lost_data(&self) -> bool {
        !self.server.state().history.losses.is_empty()
    }

    /// Acts as the operator if the store has lost a checkpoint that no member can write back.
    ///
    /// A strict run stops with its session, and discards a write whose outcome it does not know. A peer that has seen that
    /// write cannot tell it from an acknowledged one, so the entity waits.
    async fn accept_loss_of_unknown_write(&self, entity: usize) {
        let is_unknown = |call: &Call| call.pushed.is_some() && call.response.is_none();
        let has_unknown_write = self.histories[entity].borrow().iter().any(is_unknown);
        if !(self.is_strict && self.has_lost_data() && has_unknown_write) {
            return;
        }

        let result = self.call(0, entity, false, TTL * 6).await;
        if result.is_err_and(|error| error.to_string().contains("its checkpoint is missing")) {
            let member = self.members[0].borrow().clone().unwrap();
            let id = List::named(&member, entity).unwrap().id().clone();

            let has_older = member.child_state(&id).await.unwrap().current.is_some();
            let choice = if has_older { StateChoice::Current } else { StateChoice::Empty };
            member.choose_state(&id, choice).await.unwrap();
        }
    }

    /// Returns the tick at which the cluster had recovered.
    async fn scenario(&self) -> u32 {
        let faults = async {
            pass(SECOND).await;
            faults::inject(&self.server, self.loses_data).await;
            self.is_healed.set(true);
            pass(TTL * 6).await;
        };
        let clients = (0..MEMBERS.len() * 2).map(|client| self.run_client(client / 2));
        tokio::join!(faults, join_all(clients));

        for entity in 0..ENTITIES {
            self.accept_loss_of_unknown_write(entity).await;
        }

        let recovered = self.tick();
        for entity in 0..ENTITIES {
            for member in 0..MEMBERS.len() {
                let result = self.call(member, entity, member == 0, TTL * 6).await;
                result.expect("an entity has not recovered");
            }
        }
        recovered
    }

    /// Returns a history that is not linearizable, if there is one.
    async fn find_violation(&self) -> Option<Vec<Call>> {
        let recovered = tokio::select! {
            biased;
            recovered = self.scenario() => recovered,
            _ = join_all((0..MEMBERS.len()).map(|index| self.run_member(index))) => unreachable!(),
        };

        self.histories.iter().map(RefCell::take).find(|calls| !is_linearizable(calls, recovered))
    }
}

#[test]
fn entities_are_linearizable() {
    for_each_seed(48, |seed| {
        assert_eq!(run(async { Run::new(seed).find_violation().await }), None);
    });
}

#[test]
fn checker_detects_stale_reads() {
    let check = async |seed| Run { reads_stale: true, ..Run::new(seed) }.find_violation().await;
    assert!((0..200).any(|seed| run(check(seed)).is_some()));
}

#[test]
fn seed_reproduces_its_run() {
    let fingerprint = async |seed| {
        let run = Run::new(seed);
        (run.find_violation().await, run.tick(), run.server.random_u64())
    };

    for seed in 0..4 {
        assert_eq!(run(fingerprint(seed)), run(fingerprint(seed)));
    }
}
