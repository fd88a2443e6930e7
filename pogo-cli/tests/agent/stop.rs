//! Tests that `pogo stop` deletes no stored state unasked.

use axum::{Json, Router, http::StatusCode, routing::delete};
use pogo::entity::Entity;
use serde_json::json;
use tokio::{net::TcpListener, runtime::Runtime};

use super::{
    embedded::{Account, Service, member},
    process::pogo,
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
