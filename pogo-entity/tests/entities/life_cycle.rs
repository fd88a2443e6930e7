//! Creation, deletion and stored state of other types.

use std::{assert_matches, sync::Arc};

use pogo_core::spec::{Args, ChildSpec};
use pogo_entity::{Entity, EntityError, EntityKind};
use pogo_runtime::{Child, ChildContext, MemoryOnly, Supervisor, WaitError, internal};
use serde_json::{Value, json};

use crate::{
    fixture::{Account, Cluster, MINUTE, SECOND, Then, id, not_applied},
    homes,
};

#[test]
fn empty_name_is_rejected() {
    let error = Account::named(&Cluster::new().member(), "").unwrap_err();
    assert_eq!(error.to_string(), "the entity's name is empty");
}

#[test]
fn read_does_not_create() {
    let mut cluster = Cluster::new();
    assert_eq!((cluster.get(), cluster.lookup()), (Err(EntityError::Missing), None));
}

#[test]
fn lookup_and_explain_find_an_entity_only_if_it_exists() {
    let mut cluster = Cluster::new();
    let inspect = |cluster: &mut Cluster| {
        let member = cluster.member();
        let read = async move {
            let child = member.lookup(&id()).await.unwrap();
            let explanation = member.explain(&id()).await.unwrap();
            (child.map(|child| child.id), explanation.map(|explanation| explanation.child.id))
        };
        cluster.sim.block_on(read).unwrap()
    };
    assert_eq!(inspect(&mut cluster), (None, None));

    cluster.add(Then::Reply).unwrap();
    assert_eq!(inspect(&mut cluster), (Some(id()), Some(id())));
}

#[test]
fn row_that_cannot_be_read_is_not_reported_as_absent_or_gone() {
    let mut cluster = homes::with_rows(Cluster::new);
    cluster.add(Then::Reply).unwrap();

    let member = cluster.member();
    let gone = cluster.sim.block_on(async move { member.wait_gone(&id(), SECOND).await }).unwrap();
    assert_matches!(gone, Err(WaitError::Unlisted { .. }));

    cluster.deny(true);
    let member = cluster.member();
    let read = async move { (member.lookup(&id()).await, member.explain(&id()).await) };
    let (child, explanation) = cluster.sim.block_on(read).unwrap();
    for error in [child.unwrap_err(), explanation.unwrap_err()] {
        assert!(error.to_string().contains("its row cannot be read"), "{error}");
    }
}

#[test]
fn deleted_row_is_not_counted_while_it_keeps_its_keys() {
    let mut cluster = homes::with_rows(Cluster::new);
    let count = |cluster: &mut Cluster| {
        let member = cluster.member();
        let kinds = cluster.sim.block_on(async move { member.count_sharded().await });
        kinds.unwrap().unwrap()[0].entities
    };

    cluster.add(Then::Reply).unwrap();
    assert_eq!(count(&mut cluster), 1);

    cluster.add_with("k", Then::Delete).unwrap();
    assert_eq!(count(&mut cluster), 0);
}

#[test]
fn child_finishes_if_its_first_write_fails_even_after_a_crash() {
    for crashes in [false, true] {
        let mut cluster = Cluster::new();
        cluster.add(Then::Reject).unwrap_err();
        assert_eq!(cluster.get(), Err(EntityError::Missing));
        if crashes {
            cluster.crash_holder();
        }
        cluster.run_for(SECOND * 3);
        assert_eq!((cluster.lookup(), cluster.add(Then::Reply)), (None, Ok(1)));
    }
}

#[test]
fn deleted_entity_starts_from_the_default_state() {
    let mut cluster = Cluster::new();
    // The tickets keep the child for the timeout of their calls, and another 30 s.
    for pause in [SECOND / 1000, SECOND / 10, SECOND * 3, MINUTE + SECOND * 3] {
        assert_eq!(cluster.add(Then::SetAlarm(SECOND)), Ok(1));
        assert_eq!((cluster.add(Then::Delete), cluster.get()), (Ok(2), Err(EntityError::Missing)));
        cluster.run_for(pause);
    }
    assert_eq!(cluster.lookup(), None);
}

#[test]
fn child_of_a_deleted_entity_finishes_when_its_keys_have_expired() {
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    assert_eq!(cluster.add_with("k", Then::Delete), Ok(2));
    cluster.run_for(MINUTE * 5);
    assert_eq!(
        (cluster.add_with("k", Then::Delete), cluster.get()),
        (Ok(2), Err(EntityError::Missing))
    );
    // The repetition has renewed the key.
    cluster.run_for(Account::KEY_LIFETIME + SECOND * 5);
    assert_eq!(cluster.lookup(), None);
}

/// Returns a member with entities, which has taken over a hand-written child of their kind and its `state`.
async fn after_hand_written_child(scope: &str, state: Value) -> Supervisor<MemoryOnly> {
    let builder =
        |name| Supervisor::<MemoryOnly>::builder(scope).backend("memory://upgrade").name(name);
    let hand_written = move |(): (), cx: ChildContext<Value>| {
        let state = state.clone();
        async move {
            cx.stopping().await;
            Ok(cx.hand_over(&state)?)
        }
    };
    let kind = <EntityKind<Account> as Child>::KIND;
    let old = builder("old").kind_fn(kind, hand_written).start().await.unwrap();
    let spec = ChildSpec::of_kind(id(), kind.parse().unwrap(), Args::new(&()).unwrap());
    old.start_child(spec).await.unwrap();
    old.wait_running(&id(), MINUTE).await.unwrap();
    let new = builder("new").kind(Account::kind(Arc::default())).start().await.unwrap();
    new.ready().await.unwrap();
    old.shutdown().await;
    new
}

#[tokio::test]
async fn entity_adopts_the_state_of_a_hand_written_child() {
    let state = json!({"sum": 7, "alarms": 0, "ratio": 0.0, "text": ""});
    let member = after_hand_written_child("adopted", state.clone()).await;
    let account = Account::named(&member, "a").unwrap();
    assert_eq!(account.read(Account::get, 0.0).within(MINUTE).await.unwrap().sum, 7);
    let stored = internal::stored_state(&member, &id()).await.unwrap().unwrap();
    assert_eq!(
        serde_json::from_slice::<Value>(&stored).unwrap(),
        json!({"entity_format": 1, "state": state})
    );
}

#[tokio::test]
async fn undecodable_state_is_reported_and_left_unchanged_until_it_is_replaced() {
    let state = json!({"entity_format": 1, "state": {"sum": "seven"}});
    let member = after_hand_written_child("undecodable", state.clone()).await;
    let account = Account::named(&member, "a").unwrap();
    not_applied(
        account.write(Account::add, Then::Reply).await,
        "`$.sum`: invalid type: string, expected u64",
    );
    let stored = internal::stored_state(&member, &id()).await.unwrap().unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&stored).unwrap(), state);
    member.set_state(&id(), &crate::replacement::account(7)).await.unwrap();
    assert_eq!(account.read(Account::get, 0.0).within(MINUTE).await.unwrap().sum, 7);
}

#[tokio::test]
async fn checkpoint_with_damaged_records_is_not_replaced() {
    let state = json!({"entity_format": 2, "state": {}, "outbox": "secret"});
    let member = after_hand_written_child("damaged", state.clone()).await;
    let error = member.set_state(&id(), &crate::replacement::account(7)).await.unwrap_err();
    let error = error.to_string();
    assert!(error.contains("damaged") && error.contains("$.outbox"), "{error}");
    assert!(!error.contains("secret"), "{error}");
    let stored = internal::stored_state(&member, &id()).await.unwrap().unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&stored).unwrap(), state);
}

/// Like a member of 0.4.0, the holder does not publish that the kind is an entity.
#[tokio::test]
async fn member_without_the_kind_does_not_replace_the_checkpoint_of_an_unannounced_entity() {
    let builder =
        |name| Supervisor::<MemoryOnly>::builder("unannounced").backend("memory://old").name(name);
    let entity = async |(): (), cx: ChildContext<Value>| {
        cx.checkpoint(&json!({"entity_format": 1, "state": 1})).await?;
        cx.ready();
        cx.stopping().await;
        Ok(())
    };
    let old = builder("old").kind_fn("account", entity).start().await.unwrap();
    let spec = ChildSpec::of_kind(id(), "account".parse().unwrap(), Args::new(&()).unwrap());
    old.start_child(spec).await.unwrap();
    old.wait_running(&id(), MINUTE).await.unwrap();
    let new = builder("new").start().await.unwrap();
    new.ready().await.unwrap();
    let error = new.set_state(&id(), &2).await.unwrap_err().to_string();
    assert!(error.contains("does not run the kind"), "{error}");
}

#[tokio::test]
async fn panic_is_counted_as_a_failed_task() {
    let builder = Supervisor::<MemoryOnly>::builder("panic").backend("memory://panic");
    let member = builder.kind(Account::kind(Arc::default())).start().await.unwrap();
    let account = Account::named(&member, "a").unwrap();
    for then in [Then::Reply, Then::Panic, Then::Reply] {
        drop(account.write(Account::add, then).within(MINUTE).await);
    }
    assert_eq!(member.metrics().await.unwrap().tasks_failed, 1);
}

homes::also_in_rows!(
    read_does_not_create,
    lookup_and_explain_find_an_entity_only_if_it_exists,
    child_finishes_if_its_first_write_fails_even_after_a_crash,
    deleted_entity_starts_from_the_default_state,
    child_of_a_deleted_entity_finishes_when_its_keys_have_expired,
);
