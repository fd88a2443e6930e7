//! Tests of the commands against a sharded kind.

use std::{fs, time::Duration};

use pogo_test_support::wait::blocking::eventually_with;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::embedded::{Service, member};

const WITHIN: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
struct Cart(u32);

#[pogo::entity(kind = "cart", sharded)]
impl Cart {
    fn add(&mut self, amount: u32) -> u32 {
        self.0 += amount;
        self.0
    }
}

/// The same kind in a release that does not shard it.
#[derive(Default, Serialize, Deserialize)]
struct UnshardedCart(u32);

#[pogo::entity(kind = "cart")]
impl UnshardedCart {
    fn add(&mut self, amount: u32) -> u32 {
        self.0 += amount;
        self.0
    }
}

fn add(service: &Service, name: &str, amount: u32) -> u32 {
    let call = Cart::named(&service.member, name).unwrap().add(amount).within(WITHIN);
    service.runtime.block_on(call.into_future()).unwrap()
}

/// Starts a member with three carts.
fn host(cluster: &str) -> Service {
    let host = Service::start(member(cluster, "a").kind(Cart::kind()));
    for (name, amount) in [("ada", 1), ("bob", 2), ("eve", 3)] {
        add(&host, name, amount);
    }
    host
}

/// Repeats a command until it has this exit code and prints `text`.
fn wait_for_output(service: &Service, code: i32, args: &[&str], text: &str) {
    eventually_with(std::thread::yield_now, text, WITHIN, || {
        let result = service.run(args);
        if result.0 == code && result.1.contains(text) { Ok(()) } else { Err(result) }
    });
}

/// Returns the ids that `pogo children` lists, separated by spaces.
fn listed(service: &Service, options: &[&str]) -> String {
    let text = service.expect(0, &[&["children", "--json"], options].concat());
    // A note about the next page can follow the list.
    let list: Value =
        serde_json::Deserializer::from_str(&text).into_iter().next().unwrap().unwrap();
    let ids: Vec<_> =
        list.as_array().unwrap().iter().map(|it| it["id"].as_str().unwrap()).collect();
    ids.join(" ")
}

fn export(service: &Service) -> String {
    service.expect(0, &["export", "cart"])
}

#[test]
fn commands_repair_pause_restart_and_stop_a_row_by_its_id() {
    let host = host("row-commands");
    let request = r#"{"name": "add", "args": 4}"#;
    assert_eq!(host.expect(0, &["call", "cart/ada", request]), "{\"ok\":5}\n");
    assert_eq!(host.expect(0, &["state", "cart/ada", "--bare"]), "5\n");
    assert!(host.expect(1, &["call", "cart/", request]).contains("not found"));
    assert!(host.expect(0, &["explain", "cart/ada"]).contains("its shard cart@shard/"));

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("state").display().to_string();
    let set = |code, json| {
        fs::write(&file, json).unwrap();
        host.expect(code, &["state", "cart/ada", "--set", &file])
    };
    assert!(set(1, "-7").contains("expected u32"));
    let text = set(0, "70");
    assert_eq!(host.expect(0, &["call", "cart/ada", request]), "{\"ok\":74}\n");
    wait_for_output(&host, 1, &["status"], "see `pogo state cart/ada`");

    let fork = text.split_whitespace().skip_while(|it| *it != "--choose").nth(1).unwrap();
    host.expect(0, &["state", "cart/ada", "--choose", fork]);
    assert_eq!(add(&host, "ada", 1), 6);
    host.expect(0, &["state", "cart/ada", "--choose", "current"]);
    wait_for_output(&host, 0, &["status"], "nothing needs attention");

    host.expect(0, &["pause", "cart/ada", "--wait", "60s"]);
    assert_eq!(listed(&host, &["--status", "paused"]), "cart/ada");
    host.expect(0, &["resume", "cart/ada"]);
    assert_eq!(listed(&host, &["--status", "paused"]), "");
    assert_eq!(add(&host, "ada", 1), 7);
    host.expect(0, &["restart", "cart/ada"]);
    assert_eq!(add(&host, "ada", 1), 8);

    assert!(host.expect(1, &["stop", "cart/bob"]).contains("stored state of cart/bob"));
    host.expect(0, &["stop", "cart/bob", "--delete-state", "--wait", "60s"]);
    for command in ["state", "explain", "pause", "resume", "restart", "stop"] {
        host.expect(1, &[command, "cart/bob"]);
    }
    assert_eq!(
        export(&host),
        "{\"name\":\"ada\",\"state\":8}\n{\"name\":\"eve\",\"state\":3}\nentities exported: 2\n"
    );
    assert_eq!(add(&host, "bob", 1), 1);
}

#[test]
fn mistaken_call_and_repeated_stop_change_no_other_row() {
    let host = host("row-mistakes");
    let before = export(&host);

    for request in [
        r#"{"name": "add", "args": "four"}"#,
        r#"{"name": "add", "args": 4, "idempotency_key": "k"}"#,
    ] {
        assert_ne!(host.run(&["call", "cart/ada", request]).0, 0, "{request}");
    }

    assert_eq!(add(&host, "bob ", 7), 7);
    host.expect(0, &["stop", "cart/bob ", "--delete-state", "--wait", "60s"]);
    host.expect(1, &["stop", "cart/bob "]);
    assert_eq!(export(&host), before);
}

#[test]
fn wait_passes_while_rows_keep_starting() {
    let host = host("row-traffic");
    let member = host.member.clone();
    let traffic = host.runtime.spawn(async move {
        for name in 0..u32::MAX {
            Cart::named(&member, name).unwrap().add(1).within(WITHIN).await.unwrap();
        }
    });

    host.expect(0, &["wait"]);
    assert!(!traffic.is_finished());
    traffic.abort();
}

#[test]
fn listings_status_kinds_and_metrics_show_rows() {
    const LINE: &str = "cart: 3 entities, 8 of 8 shards running, 1 paused";
    let host = host("row-views");
    host.expect(0, &["pause", "cart/bob", "--wait", "60s"]);

    assert_eq!(listed(&host, &["--prefix", "cart/", "--limit", "2"]), "cart/ada cart/bob");
    assert_eq!(listed(&host, &["--kind", "cart", "--after", "cart/bob"]), "cart/eve");

    wait_for_output(&host, 0, &["status"], &format!("sharded:  {LINE}\n"));
    let kinds = host.expect(0, &["kinds"]);
    assert!(kinds.contains(&format!("sharded {LINE}; members use up to")), "{kinds}");
    assert!(!kinds.contains("cart@shard"), "{kinds}");

    let metrics = host.metrics();
    for (name, label, value) in [
        ("pogo_sharded_entities{", "state=\"all\"", " 3"),
        ("pogo_sharded_entities{", "state=\"paused\"", " 1"),
        ("pogo_sharded_entities{", "state=\"failing\"", " 0"),
        ("pogo_sharded_running{", "kind=\"cart\"", ""),
        ("pogo_sharded_running_limit", "", ""),
    ] {
        let matches = |it: &str| it.starts_with(name) && it.contains(label) && it.ends_with(value);
        assert!(metrics.lines().any(matches), "{name} {label} {value}: {metrics}");
    }
}

#[test]
fn table_of_children_folds_shards_and_pollers_unless_they_are_requested() {
    let rows = || async { Ok::<_, std::io::Error>(vec!["x".to_owned(), "y".to_owned()]) };
    let work = |_: String, _: pogo::ChildContext| std::future::pending::<()>();
    let builder = member("row-folding", "a").kind(Cart::kind());
    let host = Service::start(builder.tasks_from("feed", WITHIN, rows, work));
    wait_for_output(&host, 0, &["status"], "children: 2 running\n");
    wait_for_output(&host, 0, &["children"], "1 member  running (sharded: a 100%)");

    let first_column = |options: &[&str]| {
        let table = host.expect(0, &[&["children"], options].concat());
        let ids: Vec<_> = table.lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
        ids.join(" ")
    };
    assert_eq!(first_column(&[]), "cart/* feed/x feed/y");
    assert_eq!(first_column(&["--limit", "1"]), "cart/* feed/x pogo:");
    assert_eq!(first_column(&["--limit", "1", "--after", "feed/x"]), "feed/y");
    assert_eq!(first_column(&["--kind", "feed.list"]), "feed.list");
    assert_eq!(first_column(&["--prefix", "cart@shard/7"]), "cart@shard/7");

    let all = first_column(&["--internal"]);
    assert!(all.ends_with("cart@shard/7 feed.list feed/x feed/y"), "{all}");
    assert_eq!(listed(&host, &[]), all);
}

#[test]
fn snapshot_restores_rows_in_either_home_but_not_over_other_rows() {
    let source = host("row-source");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup").display().to_string();
    source.expect(0, &["snapshot", "save", &file]);
    let saved = export(&source);
    assert!(saved.ends_with("entities exported: 3\n"), "{saved}");

    assert!(source.expect(1, &["snapshot", "restore", &file]).contains("already has entities"));
    add(&source, "ada", 10);
    source.expect(0, &["snapshot", "restore", &file, "--id", "cart/ada", "--overwrite"]);
    assert_eq!(export(&source), saved);

    let observer = Service::start(pogo::Supervisor::builder("other").backend("memory://row-scope"));
    let refusal = observer.expect(1, &["snapshot", "restore", &file, "--allow-pending"]);
    assert!(refusal.contains("other-scope"), "{refusal}");

    // A migration restores into a new scope whose members run the kind.
    let migrated = pogo::Supervisor::builder("other").backend("memory://row-migration");
    let migrated = Service::start(migrated.kind(Cart::kind()));
    migrated.expect(0, &["snapshot", "restore", &file]);
    assert_eq!(export(&migrated), saved);

    let children = Service::start(member("row-children", "a").kind(UnshardedCart::kind()));
    children.expect(0, &["snapshot", "restore", &file]);
    assert_eq!(export(&children), saved);
    assert_eq!(listed(&children, &[]), "cart/ada cart/bob cart/eve");

    let converted = dir.path().join("converted").display().to_string();
    children.expect(0, &["snapshot", "save", &converted]);
    for (cluster, file) in [("row-copy", &file), ("row-return", &converted)] {
        let rows = Service::start(member(cluster, "a").kind(Cart::kind()));
        rows.expect(0, &["snapshot", "restore", file]);
        wait_for_output(&rows, 0, &["status"], "cart: 3 entities, 8 of 8 shards running\n");
        assert_eq!(export(&rows), saved);
        assert_eq!(add(&rows, "eve", 1), 4);
    }
}

#[test]
fn kind_without_members_is_visible_until_its_retirement_is_confirmed() {
    let host = host("row-retirement");
    let gateway = Service::start(member("row-retirement", "b"));
    wait_for_output(&gateway, 0, &["kinds"], "cart: 3 entities, 8 of 8 shards running");
    let refusal = gateway.expect(1, &["retire", "cart", "--confirm", "3"]);
    assert!(refusal.contains("the member a runs the kind"), "{refusal}");

    host.runtime.block_on(host.member.shutdown());
    wait_for_output(&gateway, 1, &["retire", "cart"], "add --confirm 3");
    assert!(gateway.expect(1, &["retire", "cart", "--confirm", "2"]).contains("add --confirm 3"));

    wait_for_output(&gateway, 0, &["kinds", "cart"], "cart: 3 entities, 0 of 8 shards running");
    assert!(export(&gateway).ends_with("entities exported: 3\n"));
    assert_eq!(listed(&gateway, &["--prefix", "cart/"]), "cart/ada cart/bob cart/eve");
    assert!(gateway.expect(0, &["explain", "cart/ada"]).contains("its shard cart@shard/"));

    let result = gateway.expect(0, &["retire", "cart", "--confirm", "3"]);
    assert_eq!(result, "cart is retired, and its children or entities are deleted\n");
    wait_for_output(&gateway, 0, &["status"], "nothing needs attention");
    assert_eq!(listed(&gateway, &[]), "");
    assert!(gateway.expect(1, &["retire", "cart"]).contains("there is no sharded kind"));

    let successor = Service::start(member("row-retirement", "c").kind(UnshardedCart::kind()));
    let call = UnshardedCart::named(&successor.member, "eve").unwrap().add(1).within(WITHIN);
    assert_eq!(successor.runtime.block_on(call.into_future()).unwrap(), 1);
}
