//! Calls and messages whose members crash, with and without their input as the cause.

use std::{
    fmt::Debug,
    future::pending,
    sync::{Arc, Mutex},
};

use futures_util::future::join_all;
use pogo_core::spec::limits::CALLS_WAITING;
use pogo_entity::{
    Cause, Context, Delivery, DeliveryError, Entity, EntityError, EntityRef, Handlers, Reply,
};
use pogo_runtime::ChildKinds;
use pogo_sim::{
    kit::{SimCluster, crash_member},
    plan::{BackendKind, Op, StoreOp},
    trace_event::Fact,
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tracing::{Event, Subscriber, field::Field};
use tracing_subscriber::layer::{self, Layer, SubscriberExt};

use crate::fixture::SECOND;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Input {
    Harmless,
    /// Takes four seconds.
    Slow,
    Fatal,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Parser<const REPEATS: bool = true> {
    parsed: usize,
    results: Vec<Delivery<usize>>,
}

/// The number of times that a handler has begun to parse an input.
type Runs = Arc<Mutex<usize>>;

#[expect(clippy::unused_async, reason = "every handler is async")]
impl<const REPEATS: bool> Parser<REPEATS> {
    async fn check(&self, input: Input, cx: &Context<Self>) -> Reply<Self> {
        match input {
            Input::Harmless => {}
            Input::Slow => drop(timeout(SECOND * 4, pending::<()>()).await),
            Input::Fatal => crash_member(cx.supervisor()).await,
        }
        Ok(self.clone())
    }

    async fn parse(&mut self, input: Input, cx: &mut Context<Self>) -> Reply<usize> {
        *cx.shared().lock().unwrap() += 1;
        self.check(input, cx).await?;
        self.parsed += 1;
        Ok(self.parsed)
    }

    /// Sends the inputs to the parser `a`.
    async fn forward(&mut self, inputs: Vec<Input>, cx: &mut Context<Self>) -> Reply<()> {
        let receiver = Self::named(cx.supervisor(), "a").unwrap();
        for input in inputs {
            cx.send(receiver.write(Self::parse, input)).then(Self::note, ());
        }
        Ok(())
    }

    async fn note(
        &mut self,
        ((), result): ((), Delivery<usize>),
        _: &mut Context<Self>,
    ) -> Reply<()> {
        self.results.push(result);
        Ok(())
    }
}

impl<const REPEATS: bool> Entity for Parser<REPEATS> {
    const KIND: &str = if REPEATS { "parser" } else { "no-repeat" };
    const REPEATABLE: bool = REPEATS;
    type Shared = Runs;

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.read("check", Self::check)
            .write("parse", Self::parse)
            .write("forward", Self::forward)
            .write("note", Self::note)
    }
}

/// The member `m0` makes the calls, and runs only the parser `safe`. The parser `a` runs on another member, and has parsed one input.
struct Cluster {
    sim: SimCluster,
    runs: Runs,
}

impl Cluster {
    fn new(backend: BackendKind) -> Self {
        let runs = Runs::default();
        let shared = Arc::clone(&runs);
        let kinds =
            move || {
                ChildKinds::default()
                    .kind(Parser::<true>::kind(Arc::clone(&shared)))?
                    .kind(Parser::<false>::kind(Arc::clone(&shared)))
            };
        let mut cluster = Self { sim: SimCluster::over(backend, 4, 1, kinds).unwrap(), runs };
        cluster.cordon_only(&["m1", "m2", "m3"]);
        cluster.forward("safe", Vec::new());
        cluster.cordon_only(&["m0"]);
        assert_eq!(cluster.parse(Input::Harmless), Ok(1));
        cluster.sim.run_for(SECOND * 2).unwrap();
        cluster
    }

    fn cordon_only(&mut self, cordoned: &[&str]) {
        for member in self.sim.members() {
            let via = member.clone();
            let is_cordoned = cordoned.contains(&member.as_str());
            let op =
                if is_cordoned { Op::Cordon { via, member } } else { Op::Uncordon { via, member } };
            self.sim.happen(op).unwrap();
            self.sim.run_for(SECOND / 2).unwrap();
        }
    }

    fn parser(&self, name: &str) -> EntityRef<Parser> {
        Parser::named(&self.sim.supervisor("m0").unwrap(), name).unwrap()
    }

    fn parse(&mut self, input: Input) -> Result<usize, EntityError> {
        let parser = self.parser("a");
        self.sim.block_on(async move { parser.write(Parser::parse, input).await }).unwrap()
    }

    fn forward(&mut self, sender: &str, inputs: Vec<Input>) {
        let sender = self.parser(sender);
        let call = async move { sender.write(Parser::forward, inputs).await };
        self.sim.block_on(call).unwrap().unwrap();
    }

    fn results_after_a_minute(&mut self, sender: &str) -> Vec<Delivery<usize>> {
        self.sim.run_for(SECOND * 60).unwrap();
        let sender = self.parser(sender);
        let call = async move { sender.read(Parser::check, Input::Harmless).await };
        self.sim.block_on(call).unwrap().unwrap().results
    }

    fn holder(&self) -> String {
        self.sim.holders("parser/a").unwrap()[0].to_string()
    }

    fn crashes(&self) -> usize {
        self.sim.trace().iter().filter(|(_, it)| matches!(it, Fact::Crashed { .. })).count()
    }

    fn runs(&self) -> usize {
        *self.runs.lock().unwrap()
    }

    /// Sends a slow message, crashes its receiver, and waits until the successor runs the handler.
    fn repeat_slow_message(&mut self) {
        self.forward("safe", vec![Input::Slow]);
        self.sim.run_for(SECOND).unwrap();
        self.sim.crash(&self.holder()).unwrap();
        while self.runs() < 3 {
            assert!(self.sim.now() < SECOND * 100, "the message was not repeated");
            self.sim.run_for(SECOND).unwrap();
        }
    }

    /// Drains the members of the sender and the receiver while `input` waits behind a slow message. Returns when its
    /// first attempt has begun.
    fn move_both_before(&mut self, input: Input) {
        self.forward("safe", vec![Input::Slow, input]);
        self.sim.run_for(SECOND).unwrap();
        let holder = self.holder();
        self.sim.drain(&holder, SECOND * 30).unwrap();
        self.sim.drain("m0", SECOND).unwrap();

        while self.runs() < 3 {
            assert!(self.sim.now() < SECOND * 100, "the second message was not delivered");
            self.sim.run_for(SECOND).unwrap();
        }
        self.sim.run_for(SECOND).unwrap();
        for member in ["m0", &holder] {
            self.sim.boot(member).unwrap();
        }
    }

    /// Sends more writes at once than fit into a mailbox, and returns the causes of those that fail.
    fn burst(&mut self) -> Vec<Option<Cause>> {
        let parser = self.parser("a");
        let writes = async move {
            let inputs = [Input::Slow].into_iter().chain([Input::Harmless; CALLS_WAITING + 50]);
            join_all(inputs.map(|it| parser.write(Parser::parse, it).into_future())).await
        };
        let results = self.sim.block_on(writes).unwrap();
        results.into_iter().filter_map(|it| Some(it.err()?.cause())).collect()
    }
}

/// The fields of all log events.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

impl<S: Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &Event<'_>, _: layer::Context<'_, S>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            self.0.lock().unwrap().push(format!("{field}={value:?}"));
        });
    }
}

#[test]
fn fatal_write_crashes_two_members_and_its_outcome_is_unknown() {
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let log = Log::default();
        let _guard = crate::logging::capture(tracing_subscriber::registry().with(log.clone()));
        let mut cluster = Cluster::new(backend);
        let error = cluster.parse(Input::Fatal).unwrap_err();
        assert!(matches!(error, EntityError::Unknown { .. }), "{error}");
        assert!(error.to_string().contains(r#"this call of "parse" to "parser/a""#), "{error}");
        assert!(log.0.lock().unwrap().join(" ").contains(r#"entity=parser/a handler="parse""#));
        assert_eq!(cluster.parse(Input::Harmless), Ok(2));
        assert_eq!(cluster.crashes(), 2);
    }
}

#[test]
fn restarted_member_counts_again_even_if_the_caller_lists_its_previous_process() {
    let mut cluster = Cluster::new(BackendKind::Store);
    let mut others = vec!["m0", "m1", "m2", "m3"];
    others.retain(|it| *it != cluster.holder());
    cluster.cordon_only(&others);
    cluster.sim.happen(Op::Store(StoreOp::Stale("m0".parse().unwrap(), SECOND * 60))).unwrap();
    cluster.parse(Input::Fatal).unwrap_err();
    assert_eq!(cluster.crashes(), 2);
}

#[test]
fn each_call_with_a_fatal_key_crashes_two_members() {
    let mut cluster = Cluster::new(BackendKind::Hub);
    for crashes in [2, 4] {
        let parser = cluster.parser("a");
        let call = async move { parser.write(Parser::parse, Input::Fatal).key("k").await };
        assert!(cluster.sim.block_on(call).unwrap().unwrap_err().may_have_applied());
        cluster.sim.run_for(SECOND * 100).unwrap();
        assert_eq!(cluster.crashes(), crashes);
    }
}

#[test]
fn fatal_write_that_is_not_repeatable_crashes_one_member() {
    let mut cluster = Cluster::new(BackendKind::Hub);
    let parser = Parser::<false>::named(&cluster.sim.supervisor("m0").unwrap(), "a").unwrap();
    let call = async move { parser.write(Parser::parse, Input::Fatal).within(SECOND * 30).await };
    assert_eq!(cluster.sim.block_on(call).unwrap().unwrap_err().cause(), Some(Cause::Interrupted));
    assert_eq!(cluster.crashes(), 1);
}

#[test]
fn fatal_read_fails_and_its_watches_pause() {
    let mut cluster = Cluster::new(BackendKind::Hub);
    let mut watches = Vec::new();
    for _ in 0..2 {
        let mut watch = cluster.parser("a").read(Parser::check, Input::Fatal).watch();
        let (item, watch) =
            cluster.sim.block_on(async move { (watch.next().await, watch) }).unwrap();
        let error = item.unwrap().unwrap_err();
        assert!(error.cause() == Some(Cause::Crashed) && !error.is_retryable(), "{error}");
        watches.push(watch);
        cluster.sim.run_for(SECOND * 7).unwrap();
    }
    assert_eq!(cluster.crashes(), 2);
}

#[test]
fn attempts_that_are_lost_on_one_process_count_once() {
    let mut cluster = Cluster::new(BackendKind::Store);
    let parser = cluster.parser("a");
    let call = cluster.sim.spawn(async move { parser.write(Parser::parse, Input::Slow).await });
    for _ in 0..3 {
        cluster.sim.run_for(SECOND).unwrap();
        cluster.sim.cut(&[&["m0"], &["m1", "m2", "m3"]]).unwrap();
        // A connection breaks only when it carries data.
        let parser = cluster.parser("a");
        cluster.sim.spawn(async move { parser.read(Parser::check, Input::Harmless).await });
        cluster.sim.run_for(SECOND / 20).unwrap();
        cluster.sim.heal();
    }
    cluster.sim.run_for(SECOND * 10).unwrap();
    assert_eq!(cluster.sim.finished(call), Some(Ok(2)));
}

/// The sender `a` is its own receiver, so it forgets its attempts with each crash.
#[test]
fn fatal_message_fails_after_two_crashes_and_spares_its_neighbours() {
    for sender in ["safe", "a"] {
        let mut cluster = Cluster::new(BackendKind::Store);
        let parser = cluster.parser(sender);
        let inputs = vec![Input::Harmless, Input::Fatal, Input::Harmless];

        // If the sender is also the receiver, its crashes can precede the reply.
        let call = async move { parser.write(Parser::forward, inputs).await };
        let reply = cluster.sim.block_on(call).unwrap();
        assert!(
            reply.is_ok() || sender == "a" && matches!(reply, Err(EntityError::Unknown { .. }))
        );

        let results = cluster.results_after_a_minute(sender);
        assert!(
            matches!(
                &results[..],
                [Ok(2), Err(DeliveryError::Failed { cause: Cause::Crashed, reason, .. }), Ok(3)]
                    if reason.contains(r#""parse" of "parser/a""#)
            ),
            "{results:?}"
        );
        assert_eq!(cluster.crashes(), 2);
    }
}

#[test]
fn one_crash_fails_no_message_after_its_sender_has_moved() {
    let mut cluster = Cluster::new(BackendKind::Store);
    cluster.forward("safe", vec![Input::Slow, Input::Slow]);
    cluster.sim.run_for(SECOND).unwrap();

    // The sender moves to the only member without a cordon.
    let holder = cluster.holder();
    let spare = if holder == "m1" { "m2" } else { "m1" };
    cluster.cordon_only(&["m0", "m1", "m2", "m3"].map(|it| if it == spare { "m0" } else { it }));
    cluster.sim.drain("m0", SECOND).unwrap();
    cluster.sim.run_for(SECOND * 3).unwrap();
    assert_eq!(cluster.sim.holders("parser/safe").unwrap()[0].as_str(), spare);
    assert_eq!(cluster.runs(), 3, "the second message is in its first attempt");

    cluster.sim.crash(&holder).unwrap();
    cluster.sim.boot("m0").unwrap();
    assert_eq!(cluster.results_after_a_minute("safe"), [Ok(2), Ok(3)]);
}

#[test]
fn one_crash_fails_no_message_after_its_sender_and_receiver_have_moved() {
    let mut cluster = Cluster::new(BackendKind::Store);
    cluster.move_both_before(Input::Slow);

    cluster.sim.crash(&cluster.holder()).unwrap();
    assert_eq!(cluster.results_after_a_minute("safe"), [Ok(2), Ok(3)]);
    assert_eq!(cluster.runs(), 4);
}

#[test]
fn fatal_message_still_crashes_two_members_after_such_moves() {
    let mut cluster = Cluster::new(BackendKind::Store);
    cluster.move_both_before(Input::Fatal);

    let results = cluster.results_after_a_minute("safe");
    assert!(
        matches!(results[..], [Ok(2), Err(DeliveryError::Failed { cause: Cause::Crashed, .. })]),
        "{results:?}"
    );
    assert_eq!(cluster.crashes(), 2);
}

#[test]
fn repeated_message_is_not_blamed_for_a_crash_in_the_next_turn() {
    let mut cluster = Cluster::new(BackendKind::Store);
    cluster.repeat_slow_message();
    cluster.parse(Input::Fatal).unwrap_err();
    assert_eq!(cluster.results_after_a_minute("safe"), [Ok(2)]);
}

#[test]
fn start_marker_of_a_live_process_fails_no_message() {
    let mut cluster = Cluster::new(BackendKind::Store);
    cluster.repeat_slow_message();
    let holder = cluster.holder();
    let deny = |is_denied| Op::Store(StoreOp::Denied(holder.parse().unwrap(), is_denied));
    // The store refuses the result, and then the markers of further attempts.
    cluster.sim.run_for(SECOND * 2).unwrap();
    cluster.sim.happen(deny(true)).unwrap();
    cluster.sim.run_for(SECOND * 3).unwrap();
    assert_eq!(cluster.runs(), 3, "the handler waits for its marker");
    cluster.sim.happen(deny(false)).unwrap();
    assert_eq!(cluster.results_after_a_minute("safe"), [Ok(2)]);
    assert_eq!(cluster.runs(), 4);
}

#[test]
fn full_mailbox_fails_no_call_during_a_failover_and_refuses_calls_afterwards() {
    let mut cluster = Cluster::new(BackendKind::Store);
    cluster.sim.crash(&cluster.holder()).unwrap();
    assert_eq!(cluster.burst(), []);
    cluster.sim.run_for(SECOND * 60).unwrap();
    assert_eq!(cluster.parse(Input::Harmless), Ok(CALLS_WAITING + 53));
    let causes = cluster.burst();
    assert!(causes.len() >= 50 && causes.iter().all(|it| *it == Some(Cause::Busy)), "{causes:?}");
}
