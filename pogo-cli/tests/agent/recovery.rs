//! Follows the procedures of `docs/production/recovery.md`.

use std::{
    fs,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo::{
    Status, Supervisor,
    entity::{Context, EffectId, Entity, Handlers, Reply},
};
use pogo_membership_memory::{HubConfig, MemoryBackend};
use pogo_test_support::wait::blocking::eventually;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::sync::Notify;

use super::{
    embedded::Service,
    process::{WITHIN, wait_for},
};

const PAGE: &str = include_str!("../../../docs/production/recovery.md");
/// A balance that a float would round.
const LARGE: u64 = (1 << 60) + 1;

#[derive(Default, Serialize, Deserialize)]
struct Account(u64);

/// The system that the effects call.
#[derive(Default)]
struct Provider {
    charges: Mutex<Vec<String>>,
    responds: Notify,
}

impl Provider {
    async fn charge(&self, (): (), id: EffectId) -> std::io::Result<()> {
        self.charges.lock().unwrap().push(id.to_string());
        self.responds.notified().await;
        Ok(())
    }

    fn await_charge(&self, index: usize) -> String {
        wait_for("the effect runs", || self.charges.lock().unwrap().get(index).cloned())
    }
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Account {
    async fn deposit(&mut self, amount: u64, _: &mut Context<Self>) -> Reply<u64> {
        self.0 += amount;
        Ok(self.0)
    }

    async fn pay(&mut self, (): (), cx: &mut Context<Self>) -> Reply<()> {
        cx.effect(Provider::charge, ());
        Ok(())
    }
}

impl Entity for Account {
    const KIND: &str = "account";
    const IDLE_TIMEOUT: Duration = Duration::from_millis(200);
    type Shared = Arc<Provider>;

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("deposit", Self::deposit)
            .write("pay", Self::pay)
            .effect("charge", Provider::charge)
    }
}

/// An operator with a working directory.
struct Operator {
    dir: TempDir,
    provider: Arc<Provider>,
}

impl Operator {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), provider: Arc::default() }
    }

    fn start(&self, store: &Arc<MemoryBackend>, name: &str) -> Service {
        let builder = Supervisor::builder("bank").membership(Arc::<MemoryBackend>::clone(store));
        Service::start(builder.name(name).kind(Account::kind(Arc::clone(&self.provider))))
    }

    /// Runs a command of the section that begins with `heading`. Returns its exit code and output.
    fn try_step(&self, service: &Service, heading: &str, step: usize) -> (i32, String) {
        let (_, section) = PAGE.split_once(&format!("# {heading}\n")).unwrap();
        let lines = section.lines().take_while(|it| !it.starts_with("## "));
        let line = lines.filter_map(|it| it.trim().strip_prefix("pogo ")).nth(step).unwrap();
        let path = |word: &str| self.dir.path().join(word).display().to_string();
        let words = line.split_whitespace().take_while(|it| !["#", ">"].contains(it));
        let words: Vec<_> =
            words.map(|it| if it.contains('.') { path(it) } else { it.to_owned() }).collect();
        let (code, output) = service.run(&words.iter().map(String::as_str).collect::<Vec<_>>());
        if let Some((_, file)) = line.split_once(" > ") {
            fs::write(path(file), &output).unwrap();
        }
        (code, output)
    }

    #[track_caller]
    fn step(&self, service: &Service, heading: &str, step: usize) -> String {
        let (code, output) = self.try_step(service, heading, step);
        assert_eq!(code, 0, "{heading}, step {step}: {output}");
        output
    }
}

fn new_store() -> Arc<MemoryBackend> {
    let config = HubConfig { lease_ttl: Duration::from_secs(2), ..HubConfig::default() };
    Arc::new(MemoryBackend::with_config(config))
}

fn deposit(service: &Service, name: &str, amount: u64) -> u64 {
    let account = Account::named(&service.member, name).unwrap();
    let call = account.write(Account::deposit, amount).within(WITHIN);
    service.runtime.block_on(call.into_future()).unwrap()
}

fn pay(service: &Service) {
    let account = Account::named(&service.member, "ada").unwrap();
    service.runtime.block_on(account.write(Account::pay, ()).within(WITHIN).into_future()).unwrap();
}

/// An entity goes idle only once its outbox is empty.
fn await_idle(service: &Service, id: &str) {
    wait_for("the entity is idle", || {
        let child = service.runtime.block_on(service.member.lookup(&id.parse().unwrap()));
        child.unwrap().filter(|it| it.status == Status::Idle)
    });
}

#[test]
fn one_entity_is_corrected_or_set_back_and_its_finished_effect_does_not_run_again() {
    let operator = Operator::new();
    let service = operator.start(&new_store(), "a");
    deposit(&service, "ada", LARGE);
    pay(&service);
    operator.provider.await_charge(0);
    operator.step(&service, "Recovery", 0);
    operator.provider.responds.notify_one();
    await_idle(&service, "account/ada");

    assert_eq!(operator.step(&service, "One entity", 0), format!("{LARGE}\n"));
    fs::write(operator.dir.path().join("ada.json"), (LARGE + 2).to_string()).unwrap();
    operator.step(&service, "One entity", 1);
    assert_eq!(deposit(&service, "ada", 0), LARGE + 2);

    operator.step(&service, "One entity", 2);
    assert_eq!(deposit(&service, "ada", 0), LARGE);
    await_idle(&service, "account/ada");
    assert_eq!(operator.provider.charges.lock().unwrap().len(), 1);
}

#[test]
fn entities_that_a_store_has_lost_are_restored_or_start_empty() {
    let operator = Operator::new();
    let store = new_store();
    let old = operator.start(&store, "a");
    deposit(&old, "ada", 100);
    operator.step(&old, "Recovery", 0);
    for name in ["ada", "bob"] {
        deposit(&old, name, 10);
        await_idle(&old, &format!("account/{name}"));
    }
    old.runtime.block_on(old.member.shutdown());
    let service = operator.start(&store, "b");
    deposit(&service, "eve", 7);
    store.faults(&"pogo".parse().unwrap(), &"bank".parse().unwrap()).wipe();

    eventually("the status lists the lost entities", WITHIN, || {
        let (code, output) = operator.try_step(&service, "The store", 0);
        let is_listed = ["account/ada", "account/bob"].iter().all(|it| output.contains(it));
        if code == 1 && is_listed { Ok(()) } else { Err(output) }
    });
    operator.step(&service, "The store", 1);
    operator.step(&service, "The store", 2);
    assert_eq!(["ada", "bob", "eve"].map(|it| deposit(&service, it, 1)), [101, 1, 8]);
}

#[test]
fn lost_cluster_is_restored_and_repeats_a_pending_effect_with_its_id() {
    let operator = Operator::new();
    let old = operator.start(&new_store(), "a");
    deposit(&old, "ada", 100);
    pay(&old);
    let first = operator.provider.await_charge(0);
    operator.step(&old, "Recovery", 0);
    operator.provider.responds.notify_one();
    deposit(&old, "ada", 10);
    await_idle(&old, "account/ada");
    old.runtime.block_on(old.member.shutdown());

    let service = operator.start(&new_store(), "a");
    operator.step(&service, "Everything", 0);
    service.expect(1, &["state", "account/ada", "--bare"]);
    operator.step(&service, "Everything", 1);
    assert_eq!(deposit(&service, "ada", 1), 101);
    assert_eq!(operator.provider.await_charge(1), first);
}
