//! The ways in which rows could lose, repeat or leak data. `design/mutation-tests.md` lists the mutant that each test detects.

use std::{
    collections::BTreeSet,
    convert::identity,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use futures_util::future::join_all;
use pogo_entity::{Consistency, Context, EffectId, Entity, EntityError, Handlers, Reply};
use pogo_runtime::{
    ChildKinds,
    internal::sharding::{duplicate_shards, purge_tombstones, shard_all},
};
use pogo_sim::{
    kit::SimCluster,
    plan::{BackendKind, Op},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::to_raw_value};

use super::{Timer, bank, names, purse_id, timer, timers};
use crate::{
    bank::{Act, Bank, Provider, Purse},
    fixture::{MINUTE, SECOND},
    homes,
    messages::{attempt, generation},
    pogo,
};

#[test]
fn slow_run_cannot_apply_a_message_that_another_run_has_rejected_and_forgotten() {
    for is_purged in [false, true] {
        let mut bank = bank(2, duplicate_shards);
        let header = json!({"channel": "1", "confirmed": 0, "generation": generation(&mut bank)});
        let credit = Act::All(vec![Act::Wait(SECOND * 30), Act::Add(5)]);
        let messages = json!([{"name": "act", "args": credit, "wants_result": true}]);
        let batch = json!({"header": header, "messages": messages, "is_last_attempt": false});
        let request = to_raw_value(&json!({"relayed": {"batch": batch}})).unwrap();
        let member = bank.member();
        let slow =
            bank.sim.spawn(async move { member.call_json(&purse_id("b"), &request, MINUTE).await });

        "m1".clone_into(&mut bank.via);
        reject_and_forget_a_message(&mut bank);
        bank.run_for(SECOND * 20);
        assert_eq!(bank.stored("b"), Value::Null);
        if is_purged {
            bank.on_child("b", async |it, _| purge_tombstones(&it).await).unwrap();
        }

        bank.run_for(SECOND * 15);
        assert!(bank.sim.finished(slow).unwrap().unwrap().reply.get().contains("not_applied"));
        assert_eq!(bank.get("b"), None);
    }
}

/// Leaves the purse `b` with a vacant row.
fn reject_and_forget_a_message(bank: &mut Bank) {
    let learned = generation(bank);
    assert!(attempt(bank, 1, 0, &learned, &[Act::Add(-1)])["results"][0]["Err"].is_object());
    attempt(bank, 1, 1, &learned, &[]);
}

#[test]
fn vacant_row_is_erased_although_its_run_crashes() {
    let mut bank = bank(1, identity);
    reject_and_forget_a_message(&mut bank);
    assert!(bank.stored("b").is_object());

    bank.restart_all_after(MINUTE);
    bank.run_for(SECOND * 10);
    assert_eq!(bank.stored("b"), Value::Null);
}

#[test]
fn watch_of_an_outdated_run_sees_the_write_of_another() {
    let (mut sim, _) = timers(2, duplicate_shards);
    let mut watch = timer(&sim, "m0", 0).count().watch();
    let seen = sim.spawn(async move { [watch.next().await, watch.next().await] });
    sim.run_for(SECOND).unwrap();

    sim.block_on(timer(&sim, "m1", 0).add()).unwrap().unwrap();
    sim.run_for(SECOND * 11).unwrap();
    assert_eq!(sim.finished(seen), Some([Some(Err(EntityError::Missing)), Some(Ok(1))]));
}

#[test]
fn outdated_run_does_not_hide_the_alarm_of_another() {
    let (mut sim, alarms) = timers(2, duplicate_shards);
    let holder = sim.holders("timer/0").unwrap().remove(0).to_string();
    let other = if holder == "m0" { "m1" } else { "m0" };
    sim.block_on(timer(&sim, &holder, 0).add()).unwrap().unwrap();
    sim.block_on(timer(&sim, other, 0).set(SECOND * 5)).unwrap().unwrap();

    sim.crash(other).unwrap();
    sim.run_for(SECOND * 6).unwrap();
    assert_eq!(alarms.ended.load(Relaxed), 1);
}

#[test]
fn run_ends_with_its_session() {
    let (mut sim, _) = timers(1, identity);
    let entity = timer(&sim, "m0", 0);
    sim.block_on(entity.add()).unwrap().unwrap();

    sim.happen(Op::Evict("m0".parse().unwrap())).unwrap();
    sim.run_for(SECOND * 10).unwrap();
    assert_eq!(homes::runners(&sim, entity.id()), [""; 0]);
    assert_eq!(sim.block_on(entity.add()).unwrap(), Ok(2));
}

/// A purse whose replies skip the gate.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Ungated(Purse);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Ungated {
    async fn add(&mut self, _: Act, _: &mut Context<Self>) -> Reply<String> {
        self.0.balance += 1;
        Ok(String::new())
    }

    async fn get(&self, (): (), _: &Context<Self>) -> Reply<Purse> {
        Ok(self.0.clone())
    }
}

impl Entity for Ungated {
    const KIND: &str = "purse";
    const CONSISTENCY: Consistency = Consistency::Available;
    const SHARDED: bool = true;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("act", Self::add).read("get", Self::get)
    }
}

/// Returns a bank whose caller has a run of the purse `b` from before a message, and the generation of that run.
fn outdated_ungated_run() -> (Bank, Value) {
    let mut bank = bank(2, |it| duplicate_shards(it.kind(Ungated::kind(())).unwrap()));
    bank.act("b", Act::Add(1)).unwrap();
    let outdated = generation(&mut bank);

    "m1".clone_into(&mut bank.via);
    let current = generation(&mut bank);
    attempt(&mut bank, 1, 0, &current, &[Act::Add(1)]);

    "m0".clone_into(&mut bank.via);
    assert_eq!(bank.balance("b"), 1);
    (bank, outdated)
}

#[test]
fn outdated_run_of_an_available_kind_ends_within_ten_seconds() {
    let (mut bank, _) = outdated_ungated_run();
    bank.run_for(SECOND * 11);
    assert_eq!(bank.balance("b"), 2);
}

#[test]
fn outdated_run_of_an_available_kind_acknowledges_no_confirmation() {
    let (mut bank, outdated) = outdated_ungated_run();
    assert_eq!(attempt(&mut bank, 1, 1, &outdated, &[]), Value::Null);

    assert!(attempt(&mut bank, 1, 1, &outdated, &[]).is_object());
    assert_eq!(bank.stored("b")["inbox"], Value::Null);
}

/// An entity that is a child.
#[derive(Default, Serialize, Deserialize)]
struct Clerk(u32);

#[pogo::entity(kind = "clerk", shared = Arc<Provider>)]
impl Clerk {
    fn forward(&mut self, cx: &mut Context<Self>) {
        self.0 += 1;
        cx.send(Timer::named(cx.supervisor(), 0).unwrap().add());
    }

    fn order(&mut self, cx: &mut Context<Self>) {
        self.0 += 1;
        cx.effect(Self::record, ());
    }

    async fn record(provider: &Arc<Provider>, _arg: (), id: EffectId) -> Result<(), String> {
        provider.attempts.lock().unwrap().push(id);
        tokio::task::yield_now().await;
        Ok(())
    }
}

#[test]
fn rows_and_children_of_one_process_have_distinct_effect_ids() {
    let provider = Arc::<Provider>::default();
    let shared = Arc::clone(&provider);
    let kinds = move || {
        let rows = shard_all(ChildKinds::default().kind(Purse::kind(Arc::clone(&shared)))?);
        rows.kind(Clerk::kind(Arc::clone(&shared)))
    };
    let mut bank =
        Bank { sim: SimCluster::new(1, 1, kinds).unwrap(), provider, via: "m0".to_owned() };
    bank.run_for(SECOND * 2);

    let rows = names(20).map(|it| bank.acting(&it, Act::Charge(SECOND)));
    bank.sim.block_on(join_all(rows)).unwrap();
    let children = names(20).map(|it| Clerk::named(&bank.member(), it).unwrap().order());
    bank.sim.block_on(join_all(children)).unwrap();

    bank.run_for(SECOND);
    assert_eq!(bank.provider.attempts.lock().unwrap().iter().collect::<BTreeSet<_>>().len(), 40);
}

#[test]
fn message_to_a_kind_without_shards_waits_and_creates_no_child() {
    let is_deployed = Arc::<AtomicBool>::default();
    let flag = Arc::clone(&is_deployed);
    let kinds = move || {
        let kinds = ChildKinds::default().kind(Clerk::kind(Arc::default()))?;
        // The first call lists the kinds that the members offer.
        if flag.swap(true, Relaxed) { Ok(kinds) } else { kinds.kind(Timer::kind(Arc::default())) }
    };
    let mut sim = SimCluster::over(BackendKind::Store, 1, 1, kinds).unwrap();
    let member = sim.supervisor("m0").unwrap();
    sim.block_on(Clerk::named(&member, "a").unwrap().forward()).unwrap().unwrap();

    let entity = timer(&sim, "m0", 0);
    let error = sim.block_on(entity.add()).unwrap().unwrap_err().to_string();
    assert_eq!(homes::lookup(&mut sim, member, entity.id()), None);
    assert!(error.contains("start a member that registers it"), "{error}");

    is_deployed.store(false, Relaxed);
    sim.crash("m0").unwrap();
    sim.boot("m0").unwrap();
    sim.run_for(MINUTE).unwrap();
    assert_eq!(sim.block_on(timer(&sim, "m0", 0).count()).unwrap(), Ok(1));
}
