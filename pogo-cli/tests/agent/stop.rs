//! Tests that no command deletes a stored state unasked.

use std::fs;

use axum::{Json, Router, http::StatusCode, routing::delete};
use pogo::{Child, ChildContext, Exit, entity::Entity};
use serde_json::{Value, json};
use tokio::{net::TcpListener, runtime::Runtime};

use super::{
    deploys::{Cluster, program},
    embedded::{Account, Service, member},
    process::{pogo, wait_for},
};

#[test]
fn one_child_with_a_state_keeps_all_from_being_stopped() {
    let service = Service::start(member("guarded-stop", "a").kind(Account::kind(())));
    service.expect(0, &["start", "a-stateless", "--kind", "absent"]);
    service.deposit("ada", 7);
    service.deposit("bob", 8);
    service.expect(0, &["pause", "account/bob", "--wait"]);

    let refusal = service.expect(1, &["stop", "a-stateless", "account/ada", "account/bob"]);
    assert!(refusal.contains("stored state of account/ada, account/bob:"), "{refusal}");
    service.expect(0, &["resume", "account/bob"]);
    assert_eq!([service.deposit("ada", 0), service.deposit("bob", 0)], [7, 8]);

    service.expect(0, &["stop", "a-stateless"]);
    service.expect(0, &["stop", "account/ada", "--delete-state", "--wait"]);
    assert_eq!(service.deposit("ada", 0), 0);
}

#[test]
fn state_that_cannot_be_read_is_deleted_only_with_the_flag_or_the_waiver() {
    let unavailable = || async {
        let error = json!({"error": "the store is down", "code": "unavailable"});
        (StatusCode::SERVICE_UNAVAILABLE, Json(error))
    };
    let accepted = || async { Json(json!({"id": "x", "result": "accepted"})) };
    let agent = Router::new()
        .route("/v1/children/x", delete(accepted).get(unavailable))
        .fallback(unavailable);

    let runtime = Runtime::new().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    runtime.spawn(axum::serve(listener, agent).into_future());
    let stop = || pogo(&["stop", "x", "--http", &address]);

    let refused = stop().env("POGO_ACCEPT_LOSS", "no").output().unwrap();
    assert_eq!((refused.status.code(), &*refused.stdout), (Some(1), &b""[..]));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("the store is down"), "{refused:?}");

    assert!(stop().arg("--delete-state").output().unwrap().status.success());
    assert!(stop().env("POGO_ACCEPT_LOSS", "yes").output().unwrap().status.success());
}

/// A child whose argument says whether it stores a state, and whether it then fails.
struct Ledger;

impl Child for Ledger {
    const KIND: &str = "ledger";
    type Args = String;
    type State = u32;

    async fn run(&self, args: String, cx: ChildContext<u32>) -> Exit {
        if args.contains("stores") {
            cx.checkpoint(&7).await?;
        }
        if args.contains("fails") {
            return Err("broken release".into());
        }

        cx.ready();
        cx.stopping().await;
        Ok(())
    }
}

const WAIT: [&str; 3] = ["--wait", "--healthy-for", "0s"];

fn ledgers(id: &str, args: &str, replicas: u8) -> Value {
    json!({"id": id, "kind": "ledger", "args": args, "replicas": replicas})
}

fn apply(service: &Service, code: i32, specs: &Value, options: &[&str]) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, specs.to_string()).unwrap();
    service.expect(code, &[&["apply", file.path().to_str().unwrap()], options].concat())
}

fn specs(service: &Service) -> String {
    service.expect(0, &["children", "--specs"])
}

#[test]
fn fewer_replicas_delete_a_state_only_on_request() {
    let service = Service::start(member("guarded-replicas", "a").kind(Ledger));
    let files = |stateful, stateless| {
        json!([ledgers("a", "stores", stateful), ledgers("b", "", stateless)])
    };
    apply(&service, 0, &files(3, 2), &WAIT);
    let before = specs(&service);

    for options in [&[][..], &["--rolling", "1"], &["--dry-run"]] {
        let refusal = apply(&service, 1, &files(2, 3), options);
        assert!(refusal.contains("stored state of a-2:"), "{refusal}");
        assert_eq!(specs(&service), before);
    }

    assert!(apply(&service, 0, &files(3, 1), &[]).contains("b-1 stopped"));
    assert!(apply(&service, 0, &files(2, 1), &["--delete-state"]).contains("a-2 stopped"));
    assert!(apply(&service, 0, &files(1, 1), &["--prune"]).contains("a-1 stopped"));
}

#[test]
fn change_of_kind_deletes_a_state_only_on_request() {
    let service = Service::start(member("guarded-kinds", "a").kind(Ledger));
    let absent = |id| json!({"id": id, "kind": "absent"});
    apply(&service, 0, &absent("a-0"), &[]);
    apply(&service, 0, &ledgers("a", "stores", 1), &WAIT);
    let before = specs(&service);

    for refusal in [
        apply(&service, 1, &absent("a-0"), &["--prune"]),
        service.expect(1, &["replace", "a-0", "--kind", "absent"]),
        service.expect(1, &["rollback"]),
    ] {
        assert!(refusal.contains("kind would delete the stored state of a-0:"), "{refusal}");
    }
    assert_eq!(specs(&service), before);

    service.expect(0, &["replace", "a-0", "--kind", "ledger", "--grace", "7s"]);
    service.expect(0, &["replace", "a-0", "--kind", "absent", "--delete-state"]);
}

#[test]
fn rollback_deletes_a_state_only_on_request() {
    let service = Service::start(member("guarded-rollback", "a").kind(Ledger));
    apply(&service, 0, &json!([ledgers("a", "stores", 1), ledgers("b", "", 1)]), &WAIT);
    let before = specs(&service);

    for command in [&["rollback"][..], &["rollback", "--at-once"], &["rollback", "--stop-created"]]
    {
        let refusal = service.expect(1, command);
        assert!(refusal.contains("stored state of a-0:"), "{refusal}");
        assert_eq!(specs(&service), before);
    }

    service.expect(0, &["pause", "a", "--wait"]);
    let text = service.expect(1, &["rollback"]);
    assert!(text.contains("b-0 stopped") && text.contains("a-0 was not rolled back"), "{text}");
    assert_eq!(service.expect(0, &["state", "a-0", "--bare"]).trim(), "7");

    assert!(service.expect(0, &["rollback", "--delete-state"]).contains("a-0 stopped"));
}

#[test]
fn failed_deploy_pauses_a_new_child_that_has_a_state() {
    let service = Service::start(member("guarded-deploy", "a").kind(Ledger));
    apply(&service, 0, &ledgers("old", "stores", 1), &WAIT);
    let before = specs(&service);

    let files =
        json!([ledgers("old", "stores, fails", 1), ledgers("a", "stores", 1), ledgers("b", "", 1)]);
    let text = apply(&service, 1, &files, &["--rolling", "1", "--healthy-for", "0s"]);
    assert!(text.contains("2 rolled back, 1 not rolled back"), "{text}");
    wait_for("the pause", || {
        service.expect(0, &["lookup", "a-0"]).contains("paused").then_some(())
    });
    assert_eq!(service.expect(0, &["state", "a-0", "--bare"]).trim(), "7");

    service.expect(0, &["rollback", "--delete-state", "--healthy-for", "0s"]);
    assert_eq!(specs(&service), before);
}

#[test]
fn progress_of_a_schedule_does_not_prevent_a_rollback() {
    let cluster = Cluster::start(1);
    let agent = &cluster.agents[0];
    let mut scheduled = program("backup", "true");
    scheduled["args"]["schedule"] = json!("@yearly");
    cluster.expect(0, &scheduled, &WAIT);
    agent.done(&["trigger", "backup", "--wait"]);
    assert_eq!(agent.command(&["stop", "backup"]).status.code(), Some(1));

    assert!(agent.done(&["rollback"]).contains("backup stopped"));
}
