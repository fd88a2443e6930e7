//! What each result of a handler stores and returns.

use pogo_entity::{Cause, Context, EntityError, Reply};
use pogo_sim::plan::BackendKind;
use serde_json::json;

use crate::{
    fixture::{Account, Cluster, MINUTE, SECOND, Then, not_applied},
    homes,
};

#[test]
fn acknowledged_state_and_alarm_survive_a_crash() {
    for backend in [BackendKind::Hub, BackendKind::Store, BackendKind::Gossip] {
        let mut cluster = Cluster::over(backend);
        assert_eq!(cluster.add(Then::SetAlarm(MINUTE * 2)), Ok(1));
        cluster.crash_holder();
        assert_eq!(cluster.get().map(|it| (it.sum, it.alarms)), Ok((1, 0)));
        cluster.run_for(MINUTE * 2);
        assert_eq!(cluster.get().map(|it| (it.sum, it.alarms)), Ok((1, 1)));
    }
}

#[test]
fn rejected_request_changes_nothing() {
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    assert_eq!(cluster.add(Then::Reject), Err(EntityError::Rejected("no".to_owned())));
    assert_eq!(cluster.add(Then::Reply), Ok(2));
    cluster.run_for(SECOND * 3);
    assert_eq!(cluster.get().unwrap().alarms, 0);
}

#[test]
fn panic_changes_nothing_and_does_not_end_the_run() {
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    cluster.via = cluster.holder();
    assert!(!not_applied(cluster.add(Then::Panic), "panicked: boom"));
    assert_eq!(cluster.add(Then::Reply), Ok(2));
    let member = cluster.member();
    let metrics = cluster.sim.block_on(async move { member.metrics().await }).unwrap().unwrap();
    assert_eq!((metrics.runs_started, metrics.runs_failed), (1, 0));
}

#[test]
fn state_or_reply_that_cannot_be_stored_fails_only_its_own_request() {
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    let all = [Then::Reply, Then::Grow, Then::BecomeNan, Then::ReplyNan, Then::Reply];
    let calls = all.map(|then| cluster.begin_add(then, None));
    cluster.run_for(SECOND);
    let [first, large, state, reply, last] = calls.map(|it| cluster.sim.finished(it).unwrap());
    not_applied(large, "the state is too large");
    not_applied(state, "the state cannot be read back");
    not_applied(reply, "the reply cannot be read back");
    assert_eq!((first.unwrap() + last.unwrap(), cluster.sum()), (2 + 3, 3));
}

#[test]
fn handler_can_call_another_entity_but_not_its_own() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.add(Then::CallOther), Ok(1));
    let began = cluster.sim.now();
    let error = cluster.add(Then::CallSelf).unwrap_err().to_string();
    assert!(error.contains("cannot call its own entity"), "{error}");
    assert!(cluster.sim.now() < began + SECOND);
}

#[test]
fn unknown_name_or_invalid_arguments_are_not_applied() {
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    assert_eq!(cluster.call_json(r#"{"name": "add", "args": "Reply"}"#), json!({"ok": 2.0}));
    for (request, cause) in
        [(r#"{"name": "next"}"#, "\"next\""), (r#"{"name": "add"}"#, "invalid arg")]
    {
        let response = cluster.call_json(request);
        assert!(response["not_applied"]["reason"].as_str().unwrap().contains(cause), "{response}");
    }
    assert_eq!(cluster.sum(), 2);
}

#[test]
fn invalid_request_fails_on_the_entitys_own_member_too() {
    async fn unlisted(_: &Account, (): (), _: &Context<Account>) -> Reply<(), String> {
        Ok(())
    }
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    cluster.via = cluster.holder();
    let account = cluster.account();
    let calls = async move {
        (account.read(Account::get, f64::NAN).await, account.read(unlisted, ()).await)
    };
    let (nan, unlisted) = cluster.sim.block_on(calls).unwrap();
    not_applied(nan, "the argument cannot be read back");
    not_applied(unlisted, "unlisted` is not listed in `Entity::handlers`");
}

#[test]
fn each_mistake_has_its_own_cause() {
    let mut cluster = Cluster::new();
    for (key, then, cause) in [
        ("k", Then::Panic, Cause::Panicked),
        ("k", Then::Grow, Cause::TooLarge),
        ("k", Then::BecomeNan, Cause::InvalidValue),
        ("", Then::Reply, Cause::InvalidRequest),
    ] {
        assert_eq!(cluster.add_with(key, then).unwrap_err().cause(), Some(cause));
    }
}

homes::also_in_rows!(
    acknowledged_state_and_alarm_survive_a_crash,
    rejected_request_changes_nothing,
    state_or_reply_that_cannot_be_stored_fails_only_its_own_request,
    handler_can_call_another_entity_but_not_its_own,
    unknown_name_or_invalid_arguments_are_not_applied,
    invalid_request_fails_on_the_entitys_own_member_too,
    each_mistake_has_its_own_cause,
);
