//! A snapshot of entities restores exactly what was there.

use std::collections::BTreeSet;

use pogo_core::{
    id::ChildId,
    spec::{ChildSpec, Exclusivity},
};
use pogo_entity::{Context, Entity, Handlers, Reply};
use pogo_runtime::{ChildKinds, ClusterSnapshot, RestoreOptions, RestoreReport, internal};
use pogo_sim::{kit::SimCluster, plan::BackendKind};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    bank::{Act, Bank, notify, transfer, work},
    fixture::{MINUTE, SECOND},
    homes,
};

/// More than two batches of a restore.
const COUNT: usize = 40;

pub(crate) fn save(sim: &mut SimCluster) -> ClusterSnapshot {
    let member = sim.supervisor("m0").unwrap();
    sim.block_on(async move { member.save_snapshot().await }).unwrap().unwrap()
}

pub(crate) fn restore(
    sim: &mut SimCluster,
    snapshot: &ClusterSnapshot,
    set: impl FnOnce(&mut RestoreOptions),
) -> RestoreReport {
    let member = sim.supervisor("m0").unwrap();
    let snapshot = snapshot.clone();
    let mut options = RestoreOptions::default();
    // On gossip without a quorum, no snapshot of entities is exact.
    options.allow_inexact = true;
    set(&mut options);
    let restore = async move { member.restore_snapshot(&snapshot, options, |_| ()).await };
    sim.block_on(restore).unwrap().unwrap()
}

pub(crate) fn id(name: &str) -> ChildId {
    format!("purse/{name}").parse().unwrap()
}

/// Returns a bank in which each purse `aN` has a pending transfer of 7 to the paused purse `zN`, which has 100.
fn with_pending_transfers() -> Bank {
    let mut bank = Bank::new();
    for at in 0..COUNT {
        let receiver = format!("z{at}");
        bank.act(&receiver, Act::Add(100)).unwrap();
        bank.pause(&receiver);
        bank.act(&format!("a{at}"), Act::Add(7)).unwrap();
        bank.act(&format!("a{at}"), transfer(&receiver, 7)).unwrap();
    }
    bank
}

#[test]
fn early_message_finds_its_receiver_paused_and_with_its_state() {
    let snapshot = save(&mut with_pending_transfers().sim);
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut bank = Bank::over(backend);
        // Both simulations begin at the same time, but a restore comes after its save.
        bank.run_for(MINUTE);
        let report = restore(&mut bank.sim, &snapshot, |_| ());
        assert_eq!((report.restored, report.pending_effects), (2 * COUNT, 0));
        bank.run_for(SECOND * 5);
        for at in 0..COUNT {
            assert_eq!(bank.stored(&format!("z{at}"))["state"]["balance"], 100);
            bank.resume(&format!("z{at}"));
        }
        bank.run_for(SECOND * 20);
        for at in 0..COUNT {
            assert_eq!(bank.balance(&format!("z{at}")), 107, "{backend:?}");
        }
    }
}

/// Returns whether the purse has stored that a process has begun to handle a message.
fn has_start_marker(bank: &mut Bank, name: &str) -> bool {
    let stored = bank.stored(name);
    let inbox = stored["inbox"].as_object();
    inbox.is_some_and(|rows| rows.values().any(|row| !row["started_by"].is_null()))
}

#[test]
fn message_that_is_being_handled_during_the_save_is_delivered_after_the_restore() {
    let mut source = Bank::new();
    source.pause("b");
    let slow_deposit = Act::All(vec![Act::Wait(SECOND * 5), Act::Add(7)]);
    source.act("a", Act::All(vec![Act::Add(3), notify("b", slow_deposit)])).unwrap();

    // The sender inherits the message, which makes it a suspect. The members also get boot ids that the target lacks.
    source.restart_all_after(MINUTE);
    source.run_for(MINUTE * 2);
    source.resume("b");
    while !has_start_marker(&mut source, "b") {
        assert!(source.sim.now() < MINUTE * 10, "the receiver has stored no start marker");
        source.run_for(SECOND / 2);
    }

    let snapshot = save(&mut source.sim);
    assert_eq!(snapshot.why_inexact(), None);
    assert!(has_start_marker(&mut source, "b"), "the handler has ended during the save");
    source.run_for(MINUTE);
    assert_eq!([source.balance("a"), source.balance("b")], [3, 7]);

    let mut target = Bank::new();
    target.run_for(source.sim.now());
    assert_eq!(restore(&mut target.sim, &snapshot, |_| ()).restored, 2);
    target.run_for(MINUTE * 2);
    assert_eq!([target.balance("a"), target.balance("b")], [3, 7]);
}

#[test]
fn entity_that_was_created_anew_is_named_but_newer_state_is_not() {
    let mut source = Bank::new();
    for name in ["a", "b"] {
        source.act(name, Act::Add(100)).unwrap();
    }
    let snapshot = save(&mut source.sim);
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut bank = Bank::over(backend);
        // Both simulations have the same boot ids, so the calls of `m0` would look like repetitions.
        bank.via = "m1".to_owned();
        bank.run_for(MINUTE);
        bank.act("a", Act::Add(1)).unwrap();
        for restored in [1, 0] {
            let report = restore(&mut bank.sim, &snapshot, |_| ());
            assert_eq!((report.restored, report.recreated), (restored, vec![id("a")]));
            bank.act("b", Act::Add(1)).unwrap();
        }
        assert_eq!((bank.balance("a"), bank.balance("b")), (1, 102));
    }
}

fn stop_all(bank: &mut Bank) {
    let member = bank.member();
    let ids = (0..COUNT).flat_map(|at| [id(&format!("a{at}")), id(&format!("z{at}"))]);
    bank.sim.block_on(async move { member.terminate_children(ids).await }).unwrap();
    bank.run_for(SECOND * 10);
}

#[test]
fn revived_sender_finds_its_revived_receiver() {
    let mut bank = Bank::new();
    for at in 0..COUNT {
        bank.act(&format!("z{at}"), Act::Add(100)).unwrap();
        bank.act(&format!("a{at}"), Act::Add(7)).unwrap();
    }
    let senders: Vec<_> = (0..COUNT)
        .map(|at| {
            // The receiver is busy, so the transfer is still pending in the snapshot.
            drop(bank.sim.spawn(bank.acting(&format!("z{at}"), Act::Wait(SECOND * 5))));
            bank.acting(&format!("a{at}"), transfer(&format!("z{at}"), 7))
        })
        .collect();
    bank.run_for(SECOND);
    for sender in senders {
        drop(bank.sim.spawn(sender));
    }
    bank.run_for(SECOND);
    assert!(bank.stored("a0")["outbox"].is_array());
    let snapshot = save(&mut bank.sim);
    bank.run_for(MINUTE);
    stop_all(&mut bank);
    assert_eq!(restore(&mut bank.sim, &snapshot, |it| it.revive = true).recreated, []);
    bank.run_for(MINUTE);
    assert!((0..COUNT).all(|at| bank.balance(&format!("z{at}")) == 107));
}

/// Returns a snapshot in which every purse has a pending transfer of 7 to one in another batch. It also returns an earlier one.
fn with_mutual_transfers(bank: &mut Bank) -> [ClusterSnapshot; 2] {
    let names = (0..COUNT).map(|at| [format!("a{at}"), format!("z{at}")]);
    for name in names.clone().flatten() {
        bank.act(&name, Act::Add(50)).unwrap();
    }
    let earlier = save(&mut bank.sim);
    // All purses send at the same time, because they are busy until then.
    for name in names.clone().flatten() {
        drop(bank.sim.spawn(bank.acting(&name, Act::Wait(SECOND))));
    }
    bank.run_for(SECOND / 2);
    for [a, z] in names {
        for (sender, receiver) in [(&a, &z), (&z, &a)] {
            // The first message keeps the receiver busy, so the transfer is still pending in the snapshot.
            let delay = Act::Notify(receiver.clone(), Act::Wait(SECOND * 2).into());
            let credit = Act::Send(receiver.clone(), Act::Add(7).into());
            let acts = vec![Act::Add(50 - 7), delay, credit];
            drop(bank.sim.spawn(bank.acting(sender, Act::All(acts))));
        }
    }
    bank.run_for(SECOND);
    assert!(["a0", "z0"].iter().all(|it| bank.stored(it)["outbox"].is_array()));
    [save(&mut bank.sim), earlier]
}

fn assert_settled(bank: &mut Bank) {
    // This is less than the time after which a hold expires.
    bank.run_for(SECOND * 15);
    for name in (0..COUNT).flat_map(|at| [format!("a{at}"), format!("z{at}")]) {
        assert_eq!(bank.stored(&name)["state"]["balance"], 100, "{name}");
    }
}

#[test]
fn revived_entities_with_messages_for_each_other_keep_their_states() {
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut bank = Bank::over(backend);
        let [snapshot, _] = with_mutual_transfers(&mut bank);
        assert_settled(&mut bank);
        stop_all(&mut bank);
        assert_eq!(restore(&mut bank.sim, &snapshot, |it| it.revive = true).recreated, []);
        assert_settled(&mut bank);
    }
}

#[test]
fn outdated_entities_with_messages_for_each_other_get_their_saved_states() {
    let [snapshot, earlier] = with_mutual_transfers(&mut Bank::new());
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut bank = Bank::over(backend);
        restore(&mut bank.sim, &earlier, |_| ());
        bank.run_for(SECOND * 5);
        assert_eq!(restore(&mut bank.sim, &snapshot, |_| ()).restored, 2 * COUNT);
        assert_settled(&mut bank);
    }
}

#[test]
fn pending_effect_is_counted_can_be_held_back_and_keeps_its_id() {
    let mut source = Bank::new();
    source.act("a", Act::Charge(SECOND * 8)).unwrap();
    source.act("b", Act::Add(1)).unwrap();
    let snapshot = save(&mut source.sim);
    let mut bank = Bank::new();
    assert_eq!(restore(&mut bank.sim, &snapshot, |it| it.dry_run = true).pending_effects, 1);
    assert_eq!(restore(&mut bank.sim, &snapshot, |it| it.paused = true).paused, [id("a")]);
    bank.run_for(MINUTE * 2);
    assert_eq!(bank.balance("b"), 1);
    assert!(bank.provider.attempts.lock().unwrap().is_empty());
    bank.resume("a");
    bank.run_for(MINUTE);
    assert_eq!(*bank.provider.attempts.lock().unwrap(), *source.provider.attempts.lock().unwrap());
    assert_eq!(bank.results("a").len(), 1);
}

#[test]
fn entities_that_can_fork_are_never_exact() {
    let mut bank = Bank::over(BackendKind::Gossip);
    assert_eq!(save(&mut bank.sim).why_inexact(), None);
    bank.act("a", Act::Add(1)).unwrap();
    let snapshot = save(&mut bank.sim);
    assert!(snapshot.why_inexact().unwrap().contains("\"purse\" can fork"));
    assert_eq!((snapshot.summary().exact, snapshot.summary().with_state), (false, 1));
}

/// A balance, with a quorum of two if `QUORUM` is set.
#[derive(Default, Serialize, Deserialize)]
struct Wallet<const QUORUM: bool>(i64);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl<const QUORUM: bool> Wallet<QUORUM> {
    async fn add(&mut self, cents: i64, _: &mut Context<Self>) -> Reply<()> {
        self.0 += cents;
        Ok(())
    }

    async fn pay(&mut self, to: usize, cx: &mut Context<Self>) -> Reply<()> {
        self.0 -= 1;
        let receiver = Self::named(cx.supervisor(), to).unwrap();
        _ = cx.send(receiver.write(Self::add, 1));
        Ok(())
    }
}

impl<const QUORUM: bool> Entity for Wallet<QUORUM> {
    const KIND: &str = "wallet";
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add).write("pay", Self::pay)
    }

    fn configure(spec: ChildSpec) -> ChildSpec {
        let size = 2.try_into().unwrap();
        if QUORUM { spec.exclusivity(Exclusivity::Quorum { size }) } else { spec }
    }
}

fn wallets<const QUORUM: bool>(backend: BackendKind, members: usize) -> SimCluster {
    let kinds = || ChildKinds::default().kind(Wallet::<QUORUM>::kind(()));
    SimCluster::over(backend, members, 1, kinds).unwrap()
}

/// Returns the snapshots that are saved while the wallets pay each other. Each payment also creates a receiver at first.
fn save_under_load<const QUORUM: bool>(backend: BackendKind) -> Vec<ClusterSnapshot> {
    let mut sim = wallets::<QUORUM>(backend, 3);
    let payers: Vec<_> = (0..COUNT / 2)
        .map(|at| {
            let wallet = Wallet::<QUORUM>::named(&sim.supervisor("m1").unwrap(), at).unwrap();
            sim.spawn(async move {
                for round in 1..=8 {
                    wallet.write(Wallet::pay, (at + round * 7) % COUNT).await.unwrap();
                    work(SECOND / 100).await;
                }
            })
        })
        .collect();
    let mut snapshots = Vec::new();
    while snapshots.len() < 3 {
        sim.run_for(SECOND / 50).unwrap();
        snapshots.extend(Some(save(&mut sim)).filter(|it| it.summary().with_state > 16));
    }
    sim.run_for(SECOND * 5).unwrap();
    assert!(payers.into_iter().all(|it| sim.finished(it).is_some()), "a call has failed");
    snapshots
}

/// Returns the checkpoints of the wallets in a snapshot.
fn checkpoints(snapshot: &ClusterSnapshot) -> Vec<Value> {
    let ids = (0..COUNT).map(|at| format!("wallet/{at}").parse().unwrap());
    let states = ids.filter_map(|id| internal::saved_child(snapshot, &id)?.saved_state());
    states.map(|it| serde_json::from_slice(&it).unwrap()).collect()
}

fn has_messages(snapshot: &ClusterSnapshot) -> bool {
    checkpoints(snapshot).iter().any(|it| it["outbox"].is_array())
}

fn modes(snapshot: ClusterSnapshot) -> BTreeSet<String> {
    let mut modes = BTreeSet::new();
    drop(snapshot.select(|_, spec| modes.insert(format!("{:?}", spec.unwrap().exclusivity))));
    modes
}

fn restores_the_same_total<const QUORUM: bool>(source: BackendKind) {
    let snapshots = save_under_load::<QUORUM>(source);
    assert!(snapshots.iter().any(has_messages), "no transfer was in flight");
    for snapshot in snapshots {
        assert_eq!(snapshot.why_inexact(), None);
        let mut target = wallets::<QUORUM>(BackendKind::Hub, 3);
        let report = restore(&mut target, &snapshot, |_| ());
        // A message may have created a wallet that had no state yet.
        let is_empty = |id| internal::saved_child(&snapshot, id).unwrap().saved_state().is_none();
        assert!(report.skipped.iter().all(is_empty), "{report:?}");
        target.run_for(SECOND * 10).unwrap();
        let after = save(&mut target);
        let total: i64 = checkpoints(&after).iter().filter_map(|it| it["state"].as_i64()).sum();
        assert_eq!((total, has_messages(&after)), (0, false));
        assert_eq!(restore(&mut target, &snapshot, |_| ()).recreated, []);
    }
}

#[test]
fn snapshot_of_the_in_memory_backend_under_load_restores_the_same_total() {
    restores_the_same_total::<false>(BackendKind::Hub);
}

#[test]
fn snapshot_of_a_store_under_load_restores_the_same_total() {
    restores_the_same_total::<false>(BackendKind::Store);
}

#[test]
fn snapshot_of_a_quorum_under_load_restores_the_same_total() {
    restores_the_same_total::<true>(BackendKind::Gossip);
}

#[test]
fn restored_entity_gets_the_mode_of_the_target() {
    fn add<const QUORUM: bool>(sim: &mut SimCluster) {
        let wallet = Wallet::<QUORUM>::named(&sim.supervisor("m0").unwrap(), 0).unwrap();
        sim.block_on(async move { wallet.write(Wallet::add, 1).await }).unwrap().unwrap();
    }
    let mut source = wallets::<true>(BackendKind::Gossip, 3);
    add::<true>(&mut source);
    let snapshot = save(&mut source);
    // One member cannot run a quorum of two.
    let mut target = wallets::<false>(BackendKind::Store, 1);
    assert_eq!(restore(&mut target, &snapshot, |_| ()).restored, 1);
    assert_eq!(restore(&mut target, &snapshot, |_| ()).unchanged, 1);
    add::<false>(&mut target);
    let after = save(&mut target);
    assert_eq!(modes(after.clone()), ["None".to_owned()].into());

    let mut back = wallets::<true>(BackendKind::Hub, 3);
    restore(&mut back, &after, |_| ());
    assert_eq!(modes(save(&mut back)), modes(snapshot));
}

homes::also_in_rows!(
    early_message_finds_its_receiver_paused_and_with_its_state,
    message_that_is_being_handled_during_the_save_is_delivered_after_the_restore,
    revived_sender_finds_its_revived_receiver,
    pending_effect_is_counted_can_be_held_back_and_keeps_its_id,
);
