//! Tests of the commands against members that an application embeds, and against their entities.

use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::Arc,
    time::Duration,
};

use pogo::{
    Builder, Child, ChildContext, ChildSpec, Exit, Status, Supervisor,
    entity::{Context, Entity, Handlers, Reply},
    http::Server,
    memory::MemoryBackend,
};
use pogo_runtime::internal;
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use super::process::{authorized, pogo, wait_for};

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Account(u64);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Account {
    async fn deposit(&mut self, amount: u64, _: &mut Context<Self>) -> Reply<u64> {
        self.0 += amount;
        Ok(self.0)
    }
}

impl Entity for Account {
    const KIND: &str = "account";
    // Some tests use a cluster in which it can fork.
    const CONSISTENCY: pogo::entity::Consistency = pogo::entity::Consistency::Deployment;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("deposit", Self::deposit)
    }
}

/// A child that stays in the status `starting`.
struct Slow;

impl Child for Slow {
    const KIND: &str = "slow";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext) -> Exit {
        cx.stopping().await;
        Ok(())
    }
}

impl pogo::Callable for Slow {
    type Request = ();
    type Reply = ();
}

pub(super) struct Service {
    server: Server,
    pub(super) member: Supervisor,
    pub(super) runtime: Runtime,
}

impl Service {
    pub(super) fn start(builder: Builder) -> Self {
        let runtime = Runtime::new().unwrap();
        let member = runtime.block_on(builder.start()).unwrap();
        runtime.block_on(member.ready()).unwrap();
        let server = runtime.block_on(pogo::http::serve(&member, "127.0.0.1:0")).unwrap();
        Self { server, member, runtime }
    }

    /// Returns the exit code of a command, and its output followed by its errors.
    pub(super) fn run(&self, args: &[&str]) -> (i32, String) {
        let address = self.server.address().unwrap().to_string();
        let output = pogo(args).env("POGO_HTTP", address).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    }

    pub(super) fn expect(&self, code: i32, args: &[&str]) -> String {
        let (actual, text) = self.run(args);
        assert_eq!(actual, code, "{args:?}: {text}");
        text
    }

    /// Returns the whole response to a request for the metrics.
    pub(super) fn metrics(&self) -> String {
        self.get("/metrics")
    }

    /// Returns the whole response to a request for `path`.
    pub(super) fn get(&self, path: &str) -> String {
        let address = self.server.address().unwrap().to_string();
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        let mut stream = TcpStream::connect(address).unwrap();
        stream.write_all(authorized(&request).as_bytes()).unwrap();

        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    pub(super) fn deposit(&self, name: &str, amount: u64) -> u64 {
        let account = Account::named(&self.member, name).unwrap();
        self.runtime.block_on(account.write(Account::deposit, amount).into_future()).unwrap()
    }
}

pub(super) fn member(cluster: &str, name: &str) -> Builder {
    Supervisor::builder("bank").backend(format!("memory://embedded-{cluster}")).name(name)
}

#[test]
fn change_never_reaches_a_similar_id() {
    let service = Service::start(member("ids", "a").kind(Account::kind(())));
    for (name, twin) in [("bob", "bob "), ("caf\u{e9}", "cafe\u{301}")] {
        service.deposit(name, 100);
        service.deposit(twin, 1);
        let id = &format!("account/{twin}");
        service.expect(0, &["stop", id, "--delete-state", "--wait", "20s"]);
        for command in [
            &["stop", id][..],
            &["pause", id],
            &["resume", id],
            &["restart", id],
            &["replace", id, "--label", "a=b"],
            &["state", id, "--choose", "current"],
            &["call", id, r#"{"name": "deposit", "args": 5}"#],
        ] {
            service.expect(1, command);
        }
        assert_eq!(service.deposit(name, 0), 100);
    }
}

#[test]
fn state_is_set_from_a_file_or_a_snapshot_and_a_failed_revival_says_so() {
    let host = Service::start(member("repairs", "a").kind(Account::kind(())));
    let dir = tempfile::tempdir().unwrap();
    let [backup, state] = ["backup", "state"].map(|it| dir.path().join(it).display().to_string());
    host.deposit("ada", 100);
    host.expect(0, &["snapshot", "save", &backup]);
    let set = |service: &Service, code, json| {
        std::fs::write(&state, json).unwrap();
        service.expect(code, &["state", "account/ada", "--set", &state])
    };
    assert!(set(&host, 2, "7,").contains("not valid JSON"));
    assert!(set(&host, 1, "-7").contains("expected u64"));
    let text = set(&host, 0, "7\n");
    assert_eq!(host.deposit("ada", 1), 8);
    let fork = text.split_whitespace().skip_while(|it| *it != "--choose").nth(1).unwrap();
    host.expect(0, &["state", "account/ada", "--choose", fork]);
    assert_eq!(host.deposit("ada", 1), 101);

    host.expect(0, &["stop", "account/ada", "--delete-state", "--wait", "20s"]);
    assert_eq!(host.deposit("ada", 1), 1);
    let restore = |code, flag| {
        host.expect(code, &["snapshot", "restore", &backup, "--id", "account/ada", flag])
    };
    assert!(restore(1, "--revive").contains("account/ada was not restored"));
    host.expect(2, &["snapshot", "restore", &backup, "--overwrite"]);
    restore(0, "--overwrite");
    assert_eq!(host.deposit("ada", 0), 100);

    let gateway = Service::start(member("repairs", "b"));
    wait_for("the kind is known as an entity", || {
        let id = "account/ada".parse().unwrap();
        gateway.runtime.block_on(internal::is_entity(&gateway.member, &id)).unwrap().then_some(())
    });
    assert!(set(&gateway, 1, "7").contains("does not run the kind"));
}

#[test]
fn escaped_id_names_one_child() {
    let service = Service::start(member("escapes", "a").kind(Account::kind(())));
    service.deposit("bob ", 1);
    service.deposit("bob\\u{20}", 2);
    let refusal = service.expect(1, &["stop", "account/bob\\u{20}", "--delete-state"]);
    assert!(refusal.contains("account/bob\\u{5c}u{20}"), "{refusal}");
    service.expect(0, &["stop", "account/bob\\u{5c}u{20}", "--delete-state", "--wait", "20s"]);
    assert_eq!(service.deposit("bob ", 0), 1);
    assert!(service.expect(1, &["stop", "account/bob\\u{20}"]).contains("stored state"));
    service.expect(0, &["stop", "account/bob\\u{20}", "--delete-state"]);
}

#[test]
fn call_reports_mistakes_through_a_member_without_the_kind() {
    let host = Service::start(member("calls", "a").version("7").kind(Account::kind(())));
    let gateway = Service::start(member("calls", "b"));
    let versions = format!("7 (pogo {})", env!("CARGO_PKG_VERSION"));
    wait_for("the metadata arrives", || {
        gateway.run(&["members"]).1.contains(&versions).then_some(())
    });
    host.deposit("ada", 0);
    let call = |code, request| gateway.expect(code, &["call", "account/ada", request]);
    let refusal = call(1, r#"{"name": "deposit", "args": 50, "kye": "refund"}"#);
    assert!(refusal.contains("unknown field \"kye\""), "{refusal}");
    assert_eq!(call(0, r#"{"name": "deposit", "args": 50, "key": "refund"}"#), "{\"ok\":50}\n");
    assert!(call(1, r#"{"name": "deposit", "args": 5, "key": "refund"}"#).contains("key_used"));
    let failure = call(1, r#"{"name": "deposit", "args": "fifty"}"#);
    assert!(failure.contains("expected u64") && !failure.contains("fifty"), "{failure}");
    assert_eq!(host.deposit("ada", 0), 50);
}

#[test]
fn wait_ignores_the_start_of_an_on_demand_child_only() {
    let service = Service::start(member("wait", "a").kind(Slow));
    let spec = |name| ChildSpec::new::<Slow>(name, &()).unwrap();
    let until_starting = |spec: ChildSpec| {
        wait_for("it is starting", || {
            let child = service.runtime.block_on(service.member.lookup(&spec.id)).unwrap();
            child.filter(|it| it.status == Status::Starting)
        })
    };
    let woken = service.member.on_demand_with::<Slow>(spec("woken")).unwrap();
    service.runtime.spawn(async move { woken.call(&()).within(Duration::from_secs(60)).await });
    until_starting(spec("woken"));
    service.expect(0, &["wait", "--timeout", "5s", "--healthy-for", "0s"]);
    service.runtime.block_on(service.member.start_child(spec("plain"))).unwrap();
    until_starting(spec("plain"));
    let reason = service.expect(1, &["wait", "--timeout", "1ms", "--healthy-for", "0s"]);
    assert!(reason.contains("slow/plain is not ready"), "{reason}");
}

#[test]
fn status_of_a_non_voter_shows_its_lost_quorum() {
    let url = "gossip://127.0.0.1:0?preset=local&quorum=1";
    let mut voter =
        super::process::Agent::start(&["--name", "a", "--scope", "bank", "--backend", url]);
    let url = format!("{url}&voter=no&seeds={}", voter.gossip_address());
    let other = Service::start(Supervisor::builder("bank").backend(url).name("b"));
    wait_for("it has a quorum", || (other.run(&["status"]).0 == 0).then_some(()));
    voter.kill();
    wait_for("it has none", || other.run(&["status"]).1.contains("no-quorum").then_some(()));
}

#[cfg(unix)]
#[test]
fn command_from_the_status_retires_a_removed_job_whatever_its_name() {
    let kind = "-it's $(exit 1)";
    let old =
        member("retirement", "old").tasks(kind, [1, 2], |_: u8, cx: ChildContext| async move {
            cx.stopping().await;
            Ok(())
        });
    let old = Service::start(old);
    let new = Service::start(member("retirement", "new"));
    wait_for("the workers run", || {
        (new.run(&["children"]).1.matches("running").count() == 2).then_some(())
    });
    assert!(new.expect(1, &["retire", "--confirm", "2", "--", kind]).contains("the member old"));

    old.runtime.block_on(old.member.shutdown());
    wait_for("the status has advice", || new.run(&["status"]).1.find("--confirm"));
    let status = new.expect(1, &["status"]);
    let advice = status.split('`').find(|it| it.starts_with("pogo retire --confirm")).unwrap();

    let output = std::process::Command::new("sh")
        .args(["-c", &advice.replacen("pogo", r#""$0""#, 1), env!("CARGO_BIN_EXE_pogo")])
        .env("POGO_HTTP", new.server.address().unwrap().to_string())
        .output()
        .unwrap();
    assert!(output.status.success(), "{advice}: {output:?}");
    assert!(!new.expect(0, &["status"]).contains("retire"));
}

#[test]
fn lookup_and_explain_do_not_take_an_outage_for_a_missing_child() {
    let store = Arc::new(MemoryBackend::isolated());
    let faults = store.faults(&"pogo".parse().unwrap(), &"outage".parse().unwrap());
    let service = Service::start(Supervisor::builder("outage").name("a").membership(store));
    for command in ["lookup", "explain"] {
        let (code, output) = service.run(&[command, "x"]);
        assert!(code != 0 && output.contains("not found"), "{command}: {output}");
    }

    faults.set_member_outage(&"a".parse().unwrap(), true);
    for command in ["lookup", "explain"] {
        let (code, output) = service.run(&[command, "x"]);
        assert!(code != 0 && output.contains("not present on this member"), "{command}: {output}");
    }
}
