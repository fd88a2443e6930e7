//! Checks the contents of the fixtures in `tests/stored-data`, whose README describes them.
//!
//! The tests with and without servers share this module.

#[path = "kinds.rs"]
pub(crate) mod kinds;

use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use pogo::{Builder, Status, prelude::*};
use pogo_test_support::wait::eventually;
use serde_json::{Value, json};

use self::kinds::{Account, List, Session, ShardedWallet, Wallet};

const WITHIN: Duration = Duration::from_secs(60);
const YEAR: u64 = 365 * 24 * 3600;
/// When the fixtures were written, in seconds since the Unix epoch.
const WRITTEN: u64 = 1_704_067_200;

/// Returns the path of a fixture, such as `0.2.0/lists.snapshot`.
pub(crate) fn path(fixture: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("stored-data").join(fixture)
}

/// Returns the release and the contents that the name of a fixture gives.
pub(crate) fn parts(fixture: &str) -> (&str, &str) {
    let (release, file) = fixture.split_once('/').unwrap();
    (release, file.split('.').next().unwrap())
}

/// Starts the member `a` with the scope and the kinds of the program that wrote `fixture`.
pub(crate) async fn start(fixture: &str, url: &str) -> Supervisor {
    let builder: Builder = match parts(fixture).1 {
        "agent" => Supervisor::builder("pogo"),
        "lists" => Supervisor::builder("entities").kind(List),
        "accounts" => Supervisor::builder("ledger").kind(Account::kind()).kind(Session::kind()),
        "wallets" => Supervisor::builder("ledger").kind(Wallet::kind()),
        "rows" | "loss" => Supervisor::builder("ledger").kind(ShardedWallet::kind()),
        other => panic!("unknown contents {other:?}"),
    };

    // Tombstones and forks must not expire, however old the fixtures become.
    let builder = builder.retention(Duration::from_secs(200 * YEAR));
    let member = builder.name("a").backend(url).start().await.unwrap();
    member.ready().await.unwrap();
    member
}

/// Checks that `member` has everything that was stored in `fixture`, and continues the pending work.
pub(crate) async fn assert_complete(member: &Supervisor, fixture: &str) {
    match parts(fixture) {
        (release, "agent") => assert_agent(member, release).await,
        ("0.2.0", "lists") => assert_lists(member).await,
        (_, "lists") => {
            assert_lists(member).await;
            assert_alarms_of_lists(member).await;
        }
        (_, "accounts") => assert_accounts(member).await,
        (_, "wallets" | "rows") => assert_wallets(member).await,
        (_, other) => panic!("unknown contents {other:?}"),
    }

    if fixture.ends_with("lists.gossip") && !fixture.starts_with("0.2.0") {
        assert_fork(member).await;
    }
}

fn id(text: &str) -> ChildId {
    text.parse().unwrap()
}

/// Returns a child's checkpoint without waking the child.
async fn checkpoint(member: &Supervisor, child: &str) -> Value {
    let state = member.child_state(&id(child)).await.unwrap();
    let current = state.current.unwrap_or_else(|| panic!("{child} has no state"));
    serde_json::from_str(current.state.get()).unwrap()
}

async fn status(member: &Supervisor, child: &str) -> Option<Status> {
    member.lookup(&id(child)).await.unwrap().map(|info| info.status)
}

/// Waits until the part `pointer` of a child's checkpoint is `expected`.
async fn wait_for_stored(member: &Supervisor, child: &str, pointer: &str, expected: Value) {
    eventually(&format!("{pointer} of {child} is {expected}"), WITHIN, || async {
        let stored = checkpoint(member, child).await;
        if stored.pointer(pointer) == Some(&expected) { Ok(()) } else { Err(stored) }
    })
    .await;
}

fn assert_is_in_200_years(alarm: Option<SystemTime>) {
    let due = alarm.expect("the alarm is lost").duration_since(UNIX_EPOCH).unwrap().as_secs();
    assert_eq!((due - WRITTEN) / 100, 200 * YEAR / 100);
}

async fn assert_was_stopped(member: &Supervisor, child: &str) {
    assert_eq!(status(member, child).await, None);
    assert!(member.ending(&id(child)).await.unwrap().is_some(), "{child} has no tombstone");
}

async fn assert_agent(member: &Supervisor, release: &str) {
    let spec = async |child| json!(*member.spec(&id(child)).await.unwrap().expect(child));

    let odd = spec("odd id/ü %/x").await;
    assert_eq!(odd["args"], json!({"n": 1}));
    assert_eq!(odd["labels"], json!({"team": "ops"}));
    assert_eq!(odd["restart"], "transient");
    assert_eq!(odd["shutdown"]["grace"]["secs"], 9);
    assert_eq!(spec("waits").await["placement"]["require"], json!({"disk": "ssd"}));
    assert_was_stopped(member, "stopped").await;
    assert!(member.members().await.unwrap().iter().any(|view| view.is_me && view.cordoned));

    if release != "early-0.1.0" {
        assert_eq!(spec("report").await["args"]["schedule"], "0 0 29 2 *");
        checkpoint(member, "report").await;
    }
}

async fn read_list(member: &Supervisor, name: &str) -> kinds::ListReply {
    member.child_ref::<List>(id(&format!("list/{name}"))).call(&()).await.unwrap()
}

async fn assert_lists(member: &Supervisor) {
    assert_eq!(status(member, "list/idle").await, Some(Status::Idle));
    assert_eq!(status(member, "list/paused").await, Some(Status::Paused));
    assert_was_stopped(member, "list/stopped").await;

    assert!(member.resume_child(&id("list/paused")).await.unwrap());
    for name in ["set1", "set2", "idle", "paused"] {
        assert_eq!(read_list(member, name).await.items, ["0", "1", "2"], "{name}");
    }

    // The set has its revision and its children.
    let only_first = || [ChildSpec::new::<List>("set1", &5).unwrap()];
    let older = member.apply_set("lists", 4, only_first()).await.unwrap();
    assert_eq!(older.superseded_by, Some(5));
    let newer = member.apply_set("lists", 6, only_first()).await.unwrap();
    assert_eq!(newer.stopped, [id("list/set2")]);
}

async fn assert_alarms_of_lists(member: &Supervisor) {
    wait_for_stored(member, "list/due", "/items", json!(["soon", "alarm"])).await;

    let later = read_list(member, "later").await;
    assert_eq!(later.items, ["far"]);
    assert_is_in_200_years(later.alarm);

    let handled = read_list(member, "handled").await;
    assert_eq!(handled.items, ["now"]);
    assert_eq!(handled.alarm, None);
}

async fn assert_fork(member: &Supervisor) {
    let state = member.child_state(&id("list/forked")).await.unwrap();
    let [fork] = &state.forks[..] else { panic!("expected one fork: {state:?}") };

    assert_eq!(serde_json::from_str::<Value>(fork.state.get()).unwrap()["items"], json!(["lost"]));
    assert_eq!(read_list(member, "forked").await.items, ["0", "1", "2"]);
}

/// Checks that an entity still has its only key, with the reply. A call cannot show that once the key has expired.
async fn assert_has_key(member: &Supervisor, entity: &str, reply: u64) {
    assert_eq!(checkpoint(member, entity).await["keys"][0][3], reply);
}

async fn assert_accounts(member: &Supervisor) {
    assert_has_key(member, "account/ada", 100).await;
    assert_eq!(Account::named(member, "ada").unwrap().balance().await.unwrap(), 100);

    wait_for_stored(member, "session/due", "/state", json!(101)).await;
    let (renewals, alarm) = Session::named(member, "later").unwrap().read().await.unwrap();
    assert_eq!(renewals, 1);
    assert_is_in_200_years(alarm);
}

async fn assert_wallets(member: &Supervisor) {
    assert_has_key(member, "wallet/bob", 1000).await;
    assert_eq!(checkpoint(member, "wallet/bob").await["state"]["balance"], 1005);
    assert_eq!(checkpoint(member, "wallet/ada").await["state"]["accepted"], json!([2]));
    assert_eq!(status(member, "wallet/held").await, Some(Status::Paused));

    // The pending message is delivered once, and its result reaches the sender.
    assert!(member.resume_child(&id("wallet/held")).await.unwrap());
    wait_for_stored(member, "wallet/ada", "/state/accepted", json!([2, 1])).await;
    let held = checkpoint(member, "wallet/held").await;
    assert_eq!(held["state"]["received"], json!([1]));
    assert_eq!(held["state"]["balance"], 1007);
    assert_eq!(checkpoint(member, "wallet/ada").await["state"]["balance"], 988);
}
