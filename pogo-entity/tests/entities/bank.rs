//! Purses that send messages and start effects, and a cluster that runs them.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use pogo_core::{
    id::{ChildId, IdError},
    node::ChildInfo,
};
use pogo_entity::{Context, Delivery, EffectId, Entity, EntityError, EntityRef, Handlers, Reply};
use pogo_runtime::{ChildKinds, Supervisor, internal};
use pogo_sim::{
    kit::SimCluster,
    plan::{BackendKind, Plan},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, value::to_raw_value};

use crate::{
    fixture::{MINUTE, SECOND},
    homes,
};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Purse {
    pub(crate) balance: i64,
    /// The results of its messages and effects.
    pub(crate) results: Vec<Delivery<String, String>>,
    padding: String,
}

/// What a write does. Unless noted, it replies with the balance.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Act {
    /// Rejects an overdraft.
    Add(i64),
    Panic,
    /// Panics while the provider is down.
    NeedProvider,
    /// Awaits a write to another purse, with or without a key. Rejects with its error.
    Call(String, Option<u8>),
    Delete,
    Wait(Duration),
    /// Sets the size of the state.
    Grow(usize),
    /// Replies with this many bytes.
    Print(usize),
    /// Only makes the request larger or different.
    Carry(String, u128),
    /// Sends a message and records its result.
    Send(String, Box<Self>),
    /// Sends a message without a result handler.
    Notify(String, Box<Self>),
    SendRead,
    /// Starts an effect that takes this long.
    Charge(Duration),
    All(Vec<Self>),
}

/// The reply to `Act::Print(3)`, on which the result handler hangs.
const HANGS: &str = "xxx";

pub(crate) fn send(to: &str, act: Act) -> Act {
    Act::Send(to.to_owned(), Box::new(act))
}

pub(crate) fn notify(to: &str, act: Act) -> Act {
    Act::Notify(to.to_owned(), Box::new(act))
}

pub(crate) fn transfer(to: &str, cents: i64) -> Act {
    Act::All(vec![Act::Add(-cents), notify(to, Act::Add(cents))])
}

#[derive(Default)]
pub(crate) struct Provider {
    pub(crate) attempts: Mutex<Vec<EffectId>>,
    pub(crate) is_down: AtomicBool,
    pub(crate) breaks_result_handlers: AtomicBool,
    /// How often a write handler has begun.
    pub(crate) turns: AtomicU32,
}

/// Takes virtual time.
pub(crate) async fn work(time: Duration) {
    tokio::time::timeout(time, std::future::pending::<()>()).await.unwrap_err();
}

impl Provider {
    async fn charge(
        &self,
        time: Duration,
        id: EffectId,
    ) -> Result<Delivery<String, String>, &'static str> {
        self.attempts.lock().unwrap().push(id);
        work(time).await;
        if self.is_down.load(Relaxed) {
            assert!(self.attempts.lock().unwrap().len() > 1, "the first attempt panics");
            return Err("the provider is down");
        }
        Ok(Ok("charged".to_owned()))
    }
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Purse {
    pub(crate) async fn act(&mut self, act: Act, cx: &mut Context<Self>) -> Reply<String, String> {
        cx.shared().turns.fetch_add(1, Relaxed);
        let member = cx.supervisor().clone();
        let purse = |name: &str| Self::named(&member, name).unwrap();
        for act in if let Act::All(all) = act { all } else { vec![act] } {
            match act {
                Act::Add(cents) if self.balance + cents < 0 => return Err("overdrawn".to_owned()),
                Act::Add(cents) => self.balance += cents,
                Act::Panic | Act::All(_) => panic!("boom"),
                Act::NeedProvider => assert!(!cx.shared().is_down.load(Relaxed), "no provider"),
                Act::Call(to, key) => {
                    let other = purse(&to);
                    let call = other.write(Self::act, Act::Add(1));
                    let result = if let Some(key) = key { call.key(key) } else { call }.await;
                    result.map_err(|it| it.to_string())?;
                }
                Act::Delete => cx.delete(),
                Act::Wait(time) => work(time).await,
                Act::Grow(bytes) => self.padding = "x".repeat(bytes),
                Act::Print(bytes) => return Ok("x".repeat(bytes)),
                Act::Carry(..) => {}
                Act::Send(to, act) => {
                    cx.send(purse(&to).write(Self::act, *act)).then(Self::record, ());
                }
                Act::Notify(to, act) => _ = cx.send(purse(&to).write(Self::act, *act)),
                Act::SendRead => _ = cx.send(purse("b").read(Self::get, ())),
                Act::Charge(time) => cx.effect(Provider::charge, time).then(Self::record, ()),
            }
        }
        Ok(self.balance.to_string())
    }

    async fn record(
        &mut self,
        ((), result): ((), Delivery<String, String>),
        cx: &mut Context<Self>,
    ) -> Reply<()> {
        if result.as_ref().is_ok_and(|it| it == HANGS) {
            work(MINUTE * 60).await;
        }
        self.results.push(result);
        assert!(!cx.shared().breaks_result_handlers.load(Relaxed), "a bug in the result handler");
        Ok(())
    }

    pub(crate) async fn get(&self, (): (), _: &Context<Self>) -> Reply<Self> {
        Ok(self.clone())
    }
}

impl Entity for Purse {
    const KIND: &str = "purse";
    const IDLE_TIMEOUT: Duration = SECOND;
    const REPEATABLE: bool = true;
    type Shared = Arc<Provider>;

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("act", Self::act)
            .write("record", Self::record)
            .read("get", Self::get)
            .effect("charge", Provider::charge)
            .unordered("charge")
    }
}

pub(crate) type Acted = Result<String, EntityError<String>>;

pub(crate) struct Bank {
    pub(crate) sim: SimCluster,
    pub(crate) provider: Arc<Provider>,
    /// The member that sends the requests.
    pub(crate) via: String,
}

impl Bank {
    pub(crate) fn new() -> Self {
        Self::over(BackendKind::Store)
    }

    pub(crate) fn over(backend: BackendKind) -> Self {
        Self::start(|kinds| homes::cluster(backend, 3, kinds))
    }

    pub(crate) fn of_plan(plan: &Plan) -> Self {
        Self::start(|kinds| SimCluster::of_plan(plan, kinds).unwrap())
    }

    fn start(
        cluster: impl FnOnce(Box<dyn Fn() -> Result<ChildKinds, IdError>>) -> SimCluster,
    ) -> Self {
        let provider = Arc::<Provider>::default();
        let shared = Arc::clone(&provider);
        let kinds = move || ChildKinds::default().kind(Purse::kind(Arc::clone(&shared)));
        Self { sim: cluster(Box::new(kinds)), provider, via: "m0".to_owned() }
    }

    pub(crate) fn member(&self) -> Supervisor<()> {
        self.sim.supervisor(&self.via).unwrap()
    }

    fn purse(&self, name: &str) -> EntityRef<Purse> {
        Purse::named(&self.member(), name).unwrap()
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        self.sim.run_for(time).unwrap();
    }

    pub(crate) fn acting(&self, name: &str, act: Act) -> impl Future<Output = Acted> + use<> {
        let purse = self.purse(name);
        async move { purse.write(Purse::act, act).await }
    }

    pub(crate) fn act(&mut self, name: &str, act: Act) -> Acted {
        self.sim.block_on(self.acting(name, act)).unwrap()
    }

    pub(crate) fn act_within(&mut self, timeout: Duration, name: &str, act: Act) -> Acted {
        let purse = self.purse(name);
        self.sim
            .block_on(async move { purse.write(Purse::act, act).within(timeout).await })
            .unwrap()
    }

    pub(crate) fn act_with(&mut self, key: usize, name: &str, act: Act) -> Acted {
        let purse = self.purse(name);
        self.sim.block_on(async move { purse.write(Purse::act, act).key(key).await }).unwrap()
    }

    pub(crate) fn get(&mut self, name: &str) -> Option<Purse> {
        let purse = self.purse(name);
        let result = self.sim.block_on(async move { purse.read(Purse::get, ()).await }).unwrap();
        result.inspect_err(|error| assert_eq!(*error, EntityError::Missing)).ok()
    }

    pub(crate) fn balance(&mut self, name: &str) -> i64 {
        self.get(name).unwrap().balance
    }

    pub(crate) fn results(&mut self, name: &str) -> Vec<Delivery<String, String>> {
        self.get(name).unwrap().results
    }

    pub(crate) fn on_child<F>(
        &mut self,
        name: &str,
        task: impl FnOnce(Supervisor<()>, ChildId) -> F,
    ) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.sim.block_on(task(self.member(), self.purse(name).id().clone())).unwrap()
    }

    /// Sends a request as the network would deliver it, at any time.
    pub(crate) fn inject(&mut self, name: &str, request: &Value) -> Value {
        let request = to_raw_value(request).unwrap();
        let replied =
            self.on_child(name, async move |it, id| it.call_json(&id, &request, MINUTE / 2).await);
        serde_json::from_str(replied.unwrap().reply.get()).unwrap()
    }

    pub(crate) fn stored(&mut self, name: &str) -> Value {
        let bytes =
            self.on_child(name, async |it, id| internal::stored_state(&it, &id).await).unwrap();
        bytes.map_or(Value::Null, |it| serde_json::from_slice(&it).unwrap())
    }

    pub(crate) fn lookup(&mut self, name: &str) -> Option<ChildInfo> {
        let member = self.member();
        let purse = self.purse(name);
        homes::lookup(&mut self.sim, member, purse.id())
    }

    pub(crate) fn problem(&mut self, name: &str) -> String {
        self.lookup(name).unwrap().unhealthy.unwrap_or_default()
    }

    /// Creates and pauses a purse.
    pub(crate) fn pause(&mut self, name: &str) {
        self.act(name, Act::Add(0)).unwrap();
        self.on_child(name, async |it, id| it.pause_child(&id).await).unwrap();
        self.run_for(SECOND);
    }

    pub(crate) fn resume(&mut self, name: &str) {
        self.on_child(name, async |it, id| it.resume_child(&id).await).unwrap();
    }

    /// Returns the member that runs a purse, and sends further requests through another one.
    pub(crate) fn avoid_holder(&mut self, name: &str) -> String {
        let holder = self.sim.holders(&format!("purse/{name}")).unwrap().remove(0).to_string();
        self.via = if holder == "m0" { "m1" } else { "m0" }.to_owned();
        holder
    }

    pub(crate) fn restart_all_after(&mut self, outage: Duration) {
        let members = self.sim.members();
        for member in &members {
            self.sim.crash(member.as_str()).unwrap();
        }
        self.run_for(outage);
        for member in &members {
            self.sim.boot(member.as_str()).unwrap();
        }
    }
}
