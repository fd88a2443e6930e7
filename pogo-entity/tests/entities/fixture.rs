//! An entity that makes every mistake on request, and a cluster that runs it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use pogo_core::{
    id::ChildId,
    node::ChildInfo,
    spec::{ChildSpec, Exclusivity},
};
use pogo_entity::{Context, Entity, EntityError, EntityRef, Handlers, Json, Reply};
use pogo_runtime::{ChildKinds, Exit, Supervisor};
use pogo_sim::{
    kit::{Beside, SimCluster},
    plan::{BackendKind, Op, StoreOp},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, value::RawValue};
use tokio::sync::Notify;

use crate::homes;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const ID: &str = "account/a";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) sum: u64,
    pub(crate) alarms: u32,
    ratio: f64,
    text: String,
}

/// What a write does after it has added 1.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Then {
    Reply,
    Reject,
    Panic,
    Grow,
    /// Makes the state large, but keeps it within the limit.
    Fill,
    BecomeNan,
    ReplyNan,
    /// Waits for [`Outside::gate`].
    Wait,
    CallSelf,
    CallOther,
    SetAlarm(Duration),
    CancelAlarm,
    Delete,
}

/// The world outside the cluster.
#[derive(Default)]
pub(crate) struct Outside {
    pub(crate) gate: Notify,
    /// How many more attempts of the alarm handler fail. Every second one panics.
    pub(crate) failures: AtomicU32,
    pub(crate) attempts: AtomicU32,
}

pub(crate) type Outcome<T = u64> = Result<T, EntityError<String>>;

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Account {
    pub(crate) async fn add(&mut self, then: Then, cx: &mut Context<Self>) -> Reply<f64, String> {
        self.sum += 1;
        match then {
            Then::Reply => {}
            Then::Reject | Then::Panic => {
                cx.set_alarm(SECOND);
                cx.delete();
                assert!(matches!(then, Then::Reject), "boom");
                return Err("no".to_owned());
            }
            Then::Grow => self.text = "x".repeat(1 << 20),
            Then::Fill => self.text = "x".repeat(100_000),
            Then::BecomeNan => self.ratio = f64::NAN,
            Then::ReplyNan => return Ok(f64::NAN),
            Then::Wait => cx.shared().gate.notified().await,
            Then::CallSelf | Then::CallOther => {
                let name = if matches!(then, Then::CallSelf) { cx.name() } else { "other" };
                let other = Self::named(cx.supervisor(), name).unwrap();
                other
                    .write(Self::add, Then::Reply)
                    .key(self.sum)
                    .await
                    .map_err(|it| it.to_string())?;
            }
            Then::SetAlarm(delay) => cx.set_alarm(delay),
            Then::CancelAlarm => cx.cancel_alarm(),
            Then::Delete => cx.delete(),
        }
        Ok(f64::from(u32::try_from(self.sum).unwrap()))
    }

    pub(crate) async fn get(&self, _: f64, _: &Context<Self>) -> Reply<Self, String> {
        Ok(self.clone())
    }
}

impl Entity for Account {
    const KIND: &str = "account";
    const MAX_KEYS: usize = 3;
    type Shared = Arc<Outside>;

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add).read("get", Self::get)
    }

    async fn alarm(&mut self, cx: &mut Context<Self>) -> Exit {
        self.alarms += 1;
        cx.shared().attempts.fetch_add(1, Relaxed);
        match cx.shared().failures.try_update(Relaxed, Relaxed, |it| it.checked_sub(1)) {
            Ok(left) if left % 2 == 0 => panic!("the mail server is down"),
            Ok(_) => Err("the mail server is down".into()),
            Err(_) => Ok(()),
        }
    }
}

pub(crate) struct Cluster {
    pub(crate) sim: SimCluster,
    pub(crate) outside: Arc<Outside>,
    /// The member that sends the requests.
    pub(crate) via: String,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        Self::over(BackendKind::Store)
    }

    pub(crate) fn over(backend: BackendKind) -> Self {
        let outside = Arc::<Outside>::default();
        let shared = Arc::clone(&outside);
        let kinds = move || ChildKinds::default().kind(Account::kind(Arc::clone(&shared)));
        Self { sim: homes::cluster(backend, 3, kinds), outside, via: "m0".to_owned() }
    }

    pub(crate) fn start_with(&mut self, exclusivity: Exclusivity) {
        let spec = ChildSpec::new::<pogo_entity::EntityKind<Account>>("a", &()).unwrap();
        let member = self.member();
        let start = async move { member.start_child(spec.exclusivity(exclusivity)).await };
        self.sim.block_on(start).unwrap().unwrap();
    }

    pub(crate) fn member(&self) -> Supervisor<()> {
        self.sim.supervisor(&self.via).unwrap()
    }

    pub(crate) fn account(&self) -> EntityRef<Account> {
        Account::named(&self.member(), "a").unwrap()
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        self.sim.run_for(time).unwrap();
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a small count")]
    fn adding(
        &self,
        then: Then,
        key: Option<&'static str>,
    ) -> impl Future<Output = Outcome> + use<> {
        let account = self.account();
        async move {
            let call = account.write(Account::add, then).within(MINUTE / 2);
            key.into_iter().fold(call, pogo_entity::Call::key).await.map(|it| it as u64)
        }
    }

    pub(crate) fn add(&mut self, then: Then) -> Outcome {
        self.sim.block_on(self.adding(then, None)).unwrap()
    }

    pub(crate) fn add_with(&mut self, key: &'static str, then: Then) -> Outcome {
        self.sim.block_on(self.adding(then, Some(key))).unwrap()
    }

    pub(crate) fn begin_add(&self, then: Then, key: Option<&'static str>) -> Beside<Outcome> {
        self.sim.spawn(self.adding(then, key))
    }

    pub(crate) fn getting(&self) -> impl Future<Output = Outcome<Account>> + use<> {
        let account = self.account();
        async move { account.read(Account::get, 0.0).within(MINUTE / 2).await }
    }

    pub(crate) fn get(&mut self) -> Outcome<Account> {
        self.sim.block_on(self.getting()).unwrap()
    }

    pub(crate) fn sum(&mut self) -> u64 {
        self.get().unwrap().sum
    }

    /// Sends a request as `pogo call` does.
    pub(crate) fn call_json(&mut self, request: &str) -> Value {
        let member = self.member();
        let request = RawValue::from_string(request.to_owned()).unwrap();
        let call = async move { member.call_json(&id(), &request, MINUTE / 2).await };
        serde_json::from_str(self.sim.block_on(call).unwrap().unwrap().reply.get()).unwrap()
    }

    pub(crate) fn lookup(&mut self) -> Option<ChildInfo> {
        let member = self.member();
        homes::lookup(&mut self.sim, member, &id())
    }

    pub(crate) fn holder(&self) -> String {
        self.sim.holders(ID).unwrap().remove(0).to_string()
    }

    /// Crashes the entity's member, and continues through another one.
    pub(crate) fn crash_holder(&mut self) {
        let holder = self.holder();
        self.sim.crash(&holder).unwrap();
        self.via = self.sim.members().remove(0).to_string();
        self.run_for(self.sim.detection() * 3);
        self.sim.boot(&holder).unwrap();
        self.run_for(SECOND * 5);
    }

    /// Makes the store refuse or accept the requests of the calling member.
    pub(crate) fn deny(&mut self, is_denied: bool) {
        self.store(StoreOp::Denied(self.via.parse().unwrap(), is_denied));
    }

    pub(crate) fn store(&mut self, op: StoreOp) {
        self.sim.happen(Op::Store(op)).unwrap();
    }
}

pub(crate) fn id() -> ChildId {
    ID.parse().unwrap()
}

/// Asserts that a request was not applied for a reason that contains `text`. Returns whether it may be retried.
#[track_caller]
pub(crate) fn not_applied<T: Json + std::fmt::Debug>(outcome: Outcome<T>, text: &str) -> bool {
    let error = outcome.unwrap_err();
    assert!(
        matches!(&error, EntityError::NotApplied { reason, .. } if reason.contains(text)),
        "{error}"
    );
    error.is_retryable()
}
