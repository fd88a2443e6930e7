//! Tests of `pogo apply` with the Rust options and the HTTP routes of 0.1.0.

use std::{fs, sync::mpsc};

use axum::{
    Json, Router,
    http::{Method, StatusCode, Uri},
};
use clap::{Args, FromArgMatches};
use pogo_cli::client::{self, Answered, ApplyArgs, ClientCommand, Target};
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// Responds as a 0.1.0 agent with the children `a`, `b` and `c` that refuses to change `b`.
fn respond(method: &Method, path: &str) -> (StatusCode, Json<Value>) {
    let error = |status, code: &str| (status, Json(json!({"error": code, "code": code})));
    let body = match (method.as_str(), path) {
        ("GET", "/v1/members") => json!([{
            "id": {"name": "a", "incarnation": 1, "boot": "1".repeat(32)}, "status": "active", "cordoned": false,
            "weight": 1, "labels": {}, "kinds": ["idle"], "version": "0.1.0", "is_me": true
        }]),
        ("GET", "/v1/children") => json!([]),
        ("GET", "/v1/specs") => {
            json!(["a", "b", "c"].map(|id| json!({"id": id, "kind": "idle", "args": 1})))
        }
        ("PUT", "/v1/children/b") => return error(StatusCode::UNPROCESSABLE_ENTITY, "refused"),
        ("PUT" | "DELETE", _) => json!({"result": "accepted"}),
        _ => return error(StatusCode::NOT_FOUND, "not_found"),
    };
    (StatusCode::OK, Json(body))
}

#[tokio::test]
async fn earlier_agent_prunes_only_if_asked_and_nothing_is_refused() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, changes) = mpsc::channel();
    let agent = Router::new().fallback(move |method: Method, uri: Uri| {
        if method != Method::GET {
            sender
                .send(format!("{method} {}", uri.path().trim_start_matches("/v1/children/")))
                .unwrap();
        }
        std::future::ready(respond(&method, uri.path()))
    });
    tokio::spawn(async { axum::serve(listener, agent).await.unwrap() });
    let matches = Target::augment_args(clap::Command::new("pogo"))
        .get_matches_from(["pogo", "--http", &address]);
    let dir = tempfile::tempdir().unwrap();
    for (id, args, prune, dry_run, answer, expected) in [
        ("a", 2, true, false, Answered::Done, "PUT a, DELETE b, DELETE c"),
        ("a", 1, false, false, Answered::Done, ""),
        ("a", 1, true, true, Answered::Done, ""),
        ("b", 2, true, false, Answered::Refused, "PUT b"),
    ] {
        fs::write(dir.path().join("a.yaml"), format!("id: {id}\nkind: idle\nargs: {args}"))
            .unwrap();
        let apply = ApplyArgs { paths: vec![dir.path().to_owned()], prune, dry_run };
        let target = Target::from_arg_matches(&matches).unwrap();
        assert_eq!(client::run(ClientCommand::Apply { apply, target }).await.unwrap(), answer);
        assert_eq!(changes.try_iter().collect::<Vec<_>>().join(", "), expected);
    }
}
