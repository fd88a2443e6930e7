//! Follows `docs/production/troubleshooting.md` in a cluster with many entities, and tests `pogo kinds`.

use std::{future::pending, time::Duration};

use futures_util::{StreamExt, stream};
use pogo::{
    Supervisor,
    entity::{Context, Entity, EntityRef, Handlers, Reply},
};
use pogo_http::kinds::Kinds;
use pogo_test_support::wait::blocking::eventually;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{
    embedded::{Service, member},
    process::WITHIN,
};

const PAGE: &str = include_str!("../../../docs/production/troubleshooting.md");

#[derive(Default, Serialize, Deserialize)]
struct Account(String);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Act {
    Resize(usize),
    Work(Duration),
    Reject,
    Panic,
}

impl Account {
    async fn act(&mut self, act: Act, _: &mut Context<Self>) -> Reply<(), ()> {
        match act {
            Act::Resize(bytes) => self.0 = "x".repeat(bytes),
            Act::Work(time) => drop(timeout(time, pending::<()>()).await),
            Act::Reject => return Err(()),
            Act::Panic => panic!("a planted bug"),
        }
        Ok(())
    }
}

impl Entity for Account {
    const KIND: &str = "account";
    const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("act", Self::act)
    }
}

fn start(cluster: &str, name: &str) -> Service {
    Service::start(member(cluster, name).kind(Account::kind(())))
}

/// Sends `act` to each of the named entities, and returns how many have applied it.
fn send(service: &Service, names: impl IntoIterator<Item = impl ToString>, act: Act) -> usize {
    let account = |name: String| Account::named(&service.member, name).unwrap();
    let call = async |it: EntityRef<Account>| it.write(Account::act, act).within(WITHIN).await;
    let calls = names.into_iter().map(|it| call(account(it.to_string())));
    let results = stream::iter(calls).buffer_unordered(64).collect::<Vec<_>>();
    service.runtime.block_on(results).into_iter().flatten().count()
}

/// Returns the metrics of a member whose entity has applied and rejected a request.
pub(super) fn entity_metrics(cluster: &str) -> String {
    let service = start(cluster, "a");
    send(&service, ["a"], Act::Resize(1));
    send(&service, ["a"], Act::Reject);
    service.runtime.block_on(service.member.metrics()).unwrap().to_string()
}

/// Runs the first command in a section of the runbook until its output is as expected.
fn follow(service: &Service, heading: &str, mut is_expected: impl FnMut(&str) -> bool) {
    let (_, section) = PAGE.split_once(&format!("\n## {heading}\n")).unwrap();
    let (_, block) = section.split_once("```sh\npogo ").unwrap();
    let args: Vec<_> = block.lines().next().unwrap().split(' ').collect();
    eventually(heading, WITHIN * 2, || {
        let (_, output) = service.run(&args);
        if is_expected(&output) { Ok(()) } else { Err(output) }
    });
}

/// Returns the entity with the highest number in a column of `pogo kinds account`.
fn highest(output: &str, column: usize) -> Option<&str> {
    let rows = output.lines().filter(|it| it.starts_with("account/"));
    let rows = rows.map(|it| it.split_whitespace().collect::<Vec<_>>());
    let number = |row: &[&str]| row[column].trim_matches(['<', '%']).parse::<f64>().unwrap();
    rows.max_by(|a, b| number(a).total_cmp(&number(b))).map(|it| it[0])
}

fn names_problem(output: &str, id: &str, reason: &str) -> bool {
    output.lines().any(|it| it.starts_with(id) && it.contains(reason))
}

#[test]
fn runbook_finds_four_planted_entities_among_five_thousand() {
    let host = start("runbook", "a");
    // This member runs no entity, so it must ask the other.
    let gateway = Service::start(member("runbook", "b"));
    assert_eq!(send(&host, 0..5_000, Act::Resize(10)), 5_000);
    assert_eq!(send(&host, ["large"], Act::Resize(900 << 10)), 1);
    follow(&gateway, "A state is too large", |it| {
        names_problem(it, "account/large", "near the limit")
    });

    assert_eq!(send(&host, ["picky"; 10], Act::Reject), 0);
    assert_eq!(send(&host, ["failing"; 10], Act::Panic), 0);
    follow(&gateway, "Requests fail", |it| {
        names_problem(it, "account/failing", "it panics")
            && it.contains("2 problems need attention")
    });
    gateway.expect(0, &["wait", "--healthy-for", "0s"]);
    gateway.expect(0, &["restart", "account/large", "--wait", "60s", "--healthy-for", "0s"]);

    follow(&gateway, "Requests are slow", |it| {
        let is_found =
            [highest(it, 2), highest(it, 3)] == [Some("account/hot"), Some("account/slow")];
        if !is_found {
            send(&host, ["hot"; 100], Act::Resize(10));
            send(&host, ["slow"], Act::Work(Duration::from_millis(500)));
        }
        is_found
    });
}

#[test]
fn kinds_name_only_the_silent_members_that_can_run_entities() {
    let first = start("kinds", "a");
    let _second = start("kinds", "b");
    let join = |builder: pogo::Builder| -> Supervisor {
        let member = first.runtime.block_on(builder.start()).unwrap();
        first.runtime.block_on(member.ready()).unwrap();
        member
    };
    // Neither serves the HTTP API, but only one can run entities.
    let _silent = [join(member("kinds", "c").kind(Account::kind(()))), join(member("kinds", "d"))];
    eventually("the summary is complete", WITHIN, || {
        assert_eq!(send(&first, 0..40, Act::Resize(1)), 40);
        let all: Kinds = serde_json::from_str(&first.expect(0, &["kinds", "--json"])).unwrap();
        let [kind] = &*all.kinds else { return Err(all) };
        let is_counted = kind.is_entity && (kind.running, kind.idle, kind.other) == (40, 0, 0);
        let has_load =
            kind.handlers.iter().any(|it| it.per_second > 0.0) && kind.history.len() == 30;
        let is_complete = is_counted && has_load && !kind.busiest.is_empty();
        if is_complete && all.unreported == ["c"] { Ok(()) } else { Err(all) }
    });
    assert!(first.expect(1, &["kinds", "acount"]).contains("no child has the kind \"acount\""));
}
