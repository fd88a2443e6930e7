//! Runs the examples and checks their output.

#![expect(clippy::expect_used, reason = "a test fails by panicking")]

#[path = "../tenants/cart.rs"]
mod cart;
mod conformance;
#[path = "../customers.rs"]
#[expect(dead_code, reason = "the test does not call `main`")]
mod customers;
#[path = "../tenants/database.rs"]
mod database;
#[path = "../webhooks/endpoint.rs"]
mod endpoint;
#[path = "../tenants/files.rs"]
mod files;
mod guide;
#[path = "../tenants/jobs.rs"]
mod jobs;
#[path = "../shop/order.rs"]
#[expect(clippy::unused_async, reason = "an effect must be async")]
mod order;
#[path = "../tenants/service.rs"]
#[expect(dead_code, reason = "the tests do not serve HTTP")]
mod service;
#[path = "../tenants/tests.rs"]
mod tenants;
mod tutorial;
#[path = "../tenants/worker.rs"]
mod worker;

use std::{
    env,
    path::PathBuf,
    process::{Command, Output},
};

fn program(example: &str) -> PathBuf {
    pogo_test_support::built(&format!("examples/{example}"))
}

fn run(example: &str) -> String {
    run_with(example, &[])
}

fn run_with(example: &str, arguments: &[&str]) -> String {
    let Output { status, stdout, stderr } = Command::new(program(example))
        .args(arguments)
        .output()
        .expect("`cargo test` has built the example");
    let stdout = String::from_utf8_lossy(&stdout);
    let stderr = String::from_utf8_lossy(&stderr);
    assert!(status.success(), "{example}: {status}\n{stdout}\n{stderr}");
    stdout.into_owned()
}

#[test]
fn hello_greets_and_says_goodbye() {
    let output = run("hello");
    assert!(output.contains("greeter/world: hello, world, from member here"), "{output}");
    assert!(output.contains("greeter/world: goodbye, world (Draining)"), "{output}");
}

/// With a default of `memory://`, each process would form its own cluster and run every job.
#[test]
fn examples_that_join_a_cluster_demand_its_url() {
    for example in ["singleton", "tasks_from", "cron", "scheduled_job", "wallet", "service_monitor"]
    {
        let output = Command::new(program(example)).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains("give a backend URL"),
            "{example}: {error}"
        );
    }
}

#[test]
fn service_monitor_runs_each_monitor_once() {
    let output = run_with("service_monitor", &["memory://example"]);
    assert!(output.contains("127.0.0.1 is up"), "{output}");
    assert!(output.contains("of 6"), "{output}");
    assert!(output.contains("gone on all of them"), "{output}");
}

#[test]
fn custom_backend_keeps_children_when_a_member_leaves() {
    let output = run("custom_backend");
    let on = |member: &str| output.lines().filter(|line| line.ends_with(member)).count();
    assert_eq!(on("runs on right"), 6, "all children should end up on `right`: {output}");
    assert!(on("runs on left") > 0, "{output}");
    assert!(output.contains("[3, 3, 3, 3, 3, 3]"), "each call should count once: {output}");
}

#[test]
fn strict_singleton_moves_and_its_old_token_is_refused() {
    let output = run("strict_singleton");
    assert!(output.contains("a write with the old token is refused"), "{output}");
    assert!(output.contains("ash wrote entry") && output.contains("birch wrote entry"), "{output}");
}

#[test]
fn webhooks_arrive_in_order_after_a_retry() {
    let output = run("webhooks");
    let attempts: Vec<_> = output.lines().filter_map(|it| it.rsplit(": ").next()).collect();
    assert_eq!(attempts, ["ordered 503", "ordered 200", "paid 200", "shipped 200"]);
}

#[test]
fn tenant_readme_shows_the_tested_sql() {
    let page = include_str!("../tenants/README.md");
    let (_, rest) = page.split_once("```sql\n").expect("an SQL block");
    let (sql, _) = rest.split_once(";\n```").expect("the end of the block");

    for statement in sql.split(";\n\n") {
        assert!(include_str!("../tenants/postgres.rs").contains(statement), "{statement}");
    }
}

#[tokio::test]
async fn singleton_workers_from_a_list_need_a_quorum_at_the_start() {
    let load = || async { std::io::Result::Ok(vec![1]) };
    let builder = pogo::Supervisor::builder("shop")
        .backend("gossip://127.0.0.1:0")
        .declare_from("feed", std::time::Duration::from_secs(1), load)
        .configure("feed", |spec| spec.exclusivity(pogo::Exclusivity::Singleton));

    let error = builder.start().await.unwrap_err();
    assert!(matches!(error, pogo::StartError::SingletonNeedsQuorum { .. }), "{error}");
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Stock;

impl pogo::entity::Entity for Stock {
    const KIND: &str = "stock";
    type Shared = ();

    fn handlers(on: pogo::entity::Handlers<Self>) -> pogo::entity::Handlers<Self> {
        on
    }
}

/// The test runs itself again with the variable, because a process cannot safely change its own environment.
#[tokio::test]
async fn hand_written_entity_needs_a_quorum_on_gossip_unless_loss_is_accepted() {
    let kind = <Stock as pogo::entity::Entity>::kind(());
    let started =
        pogo::Supervisor::builder("shop").backend("gossip://127.0.0.1:0").kind(kind).start();
    if env::var_os("POGO_ACCEPT_LOSS").is_some() {
        started.await.unwrap().leave().await;
        return;
    }

    let error = started.await.unwrap_err();
    assert!(matches!(error, pogo::StartError::NeedsQuorum { .. }), "{error}");

    let mut again = Command::new(env::current_exe().unwrap());
    let output =
        again.arg("unless_loss_is_accepted").env("POGO_ACCEPT_LOSS", "yes").output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("ok. 1 passed"), "{report}");
}
