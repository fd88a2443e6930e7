//! Tests of `pogo children --prefix --limit` and `pogo export`.

use std::process::Output;

use axum::Router;
use pogo::entity::Entity;
use serde_json::{Value, json};
use tokio::{net::TcpListener, runtime::Runtime};

use super::{
    embedded::{Account, Service, member},
    process::{Agent, pogo, wait_for},
};

/// Runs a command against a mock of an agent.
fn against(agent: Router, args: &[&str]) -> Output {
    let runtime = Runtime::new().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    runtime.spawn(axum::serve(listener, agent).into_future());
    pogo(args).env("POGO_HTTP", address).output().unwrap()
}

fn ids(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap()).collect()
}

#[test]
fn page_has_the_first_children_that_match_all_filters() {
    let agent = Agent::alone();
    for id in ["b/3", "a", "b/1", "c", "b/2", "b/4 +&"] {
        let labels = json!({"late": (id > "b/2").to_string()});
        let spec = json!([{"id": id, "kind": "idle", "labels": labels}]);
        assert_eq!(agent.ask("POST", "/v1/children", Some(&spec)).status, 200);
    }
    wait_for("all run", || {
        (ids(&agent.get("/v1/children?status=running").json()).len() == 6).then_some(())
    });
    for (query, expected) in [
        ("prefix=b/&limit=2&after=", &["b/1", "b/2"][..]),
        ("prefix=b/&limit=5&after=b/2", &["b/3", "b/4 +&"]),
        ("after=b0", &["c"]),
        ("limit=1&label=late=true", &["b/3"]),
        ("prefix=d", &[]),
    ] {
        for listing in ["global", "local"] {
            let page = agent.get(&format!("/v1/children?listing={listing}&{query}")).json();
            assert_eq!(ids(&page), expected, "{listing} {query}");
        }
    }
    assert_eq!(ids(&agent.done_json(&["children", "--prefix", "b/4 +&"])), ["b/4 +&"]);
    assert_eq!(ids(&agent.done_json(&["children", "--specs", "--limit", "2"])), ["a", "b/1"]);
    for (limit, is_cut) in [("3", true), ("4", false)] {
        let output = agent.command(&["children", "--prefix", "b/", "--limit", limit]);
        let note = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success());
        assert_eq!((note.contains("--after=b/3"), note.is_empty()), (is_cut, !is_cut), "{note}");
    }
    assert_eq!(agent.command(&["children", "--limit", "0"]).status.code(), Some(2));
}

#[test]
fn export_prints_plain_states_through_a_member_without_the_kind() {
    let host = Service::start(member("export", "a").kind(Account::kind(())));
    assert_eq!(host.expect(0, &["export", "account"]), "entities exported: 0\n");
    host.deposit("eu/\"b\u{202e}", u64::MAX);
    host.deposit("eu/a", 1);
    host.deposit("us/c", 2);
    let gateway = Service::start(member("export", "b"));
    assert_eq!(
        gateway.expect(0, &["export", "account", "--prefix", "eu/"]),
        "{\"name\":\"eu/\\\"b\\u202e\",\"state\":18446744073709551615}\n\
         {\"name\":\"eu/a\",\"state\":1}\nentities exported: 2\n"
    );
    for kind in ["acount", "account/", "account/eu/a"] {
        let refusal = gateway.expect(1, &["export", kind]);
        assert!(refusal.contains("no member runs entities of the kind"), "{refusal}");
    }
}

#[test]
fn incomplete_export_fails_and_prints_only_whole_entities() {
    const FIRST: &str = "{\"name\":\"a\",\"state\":null}\n";
    for (rest, reason) in [
        ("", "has closed"),
        ("{\"name\":\"b\",\"sta", "has closed"),
        ("{\"name\":null,\"error\":\"no backend\"}\n", "no backend"),
        ("{\"name\":\"b\",\"error\":\"b is lost\"}\n{\"done\":true}\n", "b is lost"),
    ] {
        let agent = Router::new().fallback(move || async move { format!("{FIRST}{rest}") });
        let output = against(agent, &["export", "account"]);
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), &output.stdout[..]), (Some(1), FIRST.as_bytes()));
        assert!(errors.contains("incomplete, with 1 of") && errors.contains(reason), "{errors}");
    }
}
