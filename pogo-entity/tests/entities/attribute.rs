//! Entities that the attribute defines, and their rolling updates.

use std::{io, time::Duration};

use futures_util::future::join_all;
use pogo_core::spec::ChildSpec;
use pogo_entity::{
    Cause, Consistency, Context, Delivery, EffectId, Entity, EntityError, EntityKind, Handlers,
    Reply,
};
use pogo_runtime::{ChildKinds, MemoryOnly, Supervisor};
use pogo_sim::{kit::SimCluster, plan::BackendKind};
use serde::{Deserialize, Serialize};

use crate::{
    fixture::{MINUTE, SECOND},
    homes, pogo,
};

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
struct Log {
    lines: Vec<String>,
    #[serde(skip)]
    cached: Option<usize>,
}

#[pogo::entity(kind = "log", shared = u32, available)]
impl Log {
    const MAX_KEYS: usize = 7;

    fn configure(spec: ChildSpec) -> ChildSpec {
        spec.label("made", "here")
    }

    fn push(&mut self, line: &str) -> usize {
        self.lines.push(line.to_owned());
        *self.cached.insert(self.lines.len())
    }

    async fn mix(
        &mut self,
        (a, b): (u8, u8),
        cx: &Context<Self>,
        bytes: &[u8],
        log: &Self,
        r#in: Option<f64>,
    ) -> String {
        tokio::task::yield_now().await;
        self.push(cx.name());
        format!("{a} {b} {bytes:?} {:?} {in:?} {}", log.lines, cx.shared())
    }

    fn refuse(&mut self) -> Result<(), String> {
        self.push("discarded");
        Err("no".to_owned())
    }

    fn copy(&self) -> Self {
        self.clone()
    }

    fn cached(&self) -> Result<usize, String> {
        self.cached.ok_or_else(|| "reset".to_owned())
    }

    fn start(&mut self, cx: &mut Context<Self>) {
        let own = Self::named(cx.supervisor(), cx.name()).unwrap();
        cx.send(own.push("message")).then(Self::pushed, ());
        cx.send(own.refuse()).then(Self::refused, 5);
        cx.effect(Self::halve, 6).then(Self::halved, "even".to_owned());
        cx.effect(Self::halve, 7).then(Self::halved, "odd".to_owned());
        cx.set_alarm(MINUTE / 2);
    }

    async fn halve(_: &u32, number: u32, _: EffectId) -> io::Result<Option<u32>> {
        tokio::task::yield_now().await;
        Ok(number.is_multiple_of(2).then_some(number / 2))
    }

    fn pushed(&mut self, result: Delivery<usize>) {
        self.push(&format!("pushed {}", result.is_ok()));
    }

    async fn refused(&mut self, number: u8, result: Delivery<(), String>, cx: &mut Context<Self>) {
        tokio::task::yield_now().await;
        self.push(&format!("refused {number} {result:?} {}", cx.name()));
    }

    fn halved(&mut self, label: String, half: Option<u32>) {
        self.push(&format!("{label} {half:?}"));
    }

    fn alarm(&mut self) -> Result<(), io::Error> {
        self.lines.sort();
        self.lines.first().map(drop).ok_or_else(|| io::Error::other("empty"))
    }
}

fn cluster() -> (SimCluster, LogRef) {
    let cluster = homes::cluster(BackendKind::Hub, 3, || ChildKinds::default().kind(Log::kind(9)));
    let log = Log::named(&cluster.supervisor("m0").unwrap(), "a").unwrap();
    (cluster, log)
}

#[test]
fn methods_have_ordinary_signatures() {
    let (mut cluster, log) = cluster();
    assert_eq!(cluster.block_on(log.copy()).unwrap(), Err(EntityError::Missing));
    assert_eq!(cluster.block_on(log.push("x")).unwrap(), Ok(1));
    let copy = cluster.block_on(log.copy()).unwrap().unwrap();
    let mixed = cluster.block_on(log.mix((1, 2), &[3], &copy, Some(0.5))).unwrap();
    assert_eq!(mixed.unwrap(), r#"1 2 [3] ["x"] Some(0.5) 9"#);
    let invalid = cluster.block_on(log.mix((1, 2), &[], &copy, Some(f64::NAN))).unwrap();
    assert_eq!(invalid.unwrap_err().cause(), Some(Cause::InvalidValue));
    assert_eq!(
        cluster.block_on(log.refuse()).unwrap(),
        Err(EntityError::Rejected("no".to_owned()))
    );
    assert_eq!(cluster.block_on(log.copy()).unwrap().unwrap().lines, ["x", "a"]);
}

#[test]
fn calls_outlive_their_reference() {
    let (mut cluster, log) = cluster();
    let calls: Vec<_> = (0..5).map(|_| log.push("x").key("once")).chain([log.push("y")]).collect();
    let copy = log.copy();
    drop(log);
    assert!(cluster.block_on(join_all(calls)).unwrap().iter().all(Result::is_ok));
    assert_eq!(cluster.block_on(copy).unwrap().unwrap().lines.len(), 2);
}

#[test]
fn results_of_messages_and_effects_reach_methods_of_every_shape() {
    let (mut cluster, log) = cluster();
    cluster.block_on(log.start()).unwrap().unwrap();
    cluster.run_for(MINUTE / 2 + SECOND).unwrap();
    assert_eq!(
        cluster.block_on(log.copy()).unwrap().unwrap().lines,
        [
            "even Some(3)",
            "message",
            "odd None",
            "pushed true",
            r#"refused 5 Err(Rejected("no")) a"#
        ]
    );
}

#[test]
fn write_resets_a_skipped_field() {
    let (mut cluster, log) = cluster();
    cluster.block_on(log.push("x")).unwrap().unwrap();
    assert_eq!(
        cluster.block_on(log.cached()).unwrap(),
        Err(EntityError::Rejected("reset".to_owned()))
    );
}

#[test]
fn settings_are_safe_unless_an_option_changes_them() {
    #[derive(Default, Serialize, Deserialize)]
    struct Hasty;
    #[pogo::entity(kind = "hasty", no_repeat)]
    impl Hasty {}

    assert_eq!((Adopted::CONSISTENCY, Adopted::REPEATABLE), (Consistency::Linearizable, true));
    assert_eq!((Log::CONSISTENCY, Log::REPEATABLE), (Consistency::Available, true));
    assert_eq!((Hasty::CONSISTENCY, Hasty::REPEATABLE), (Consistency::Linearizable, false));
    assert_eq!(<Log as Entity>::MAX_KEYS, 7);
    let spec = ChildSpec::new::<EntityKind<Log>>("a", &()).unwrap();
    assert_eq!(<Log as Entity>::configure(spec.clone()), spec.label("made", "here"));
}

#[test]
fn cfg_attributes_select_the_alarm_handler_and_the_configuration() {
    #[derive(Default, Serialize, Deserialize)]
    struct Conditional(bool);
    #[pogo::entity(kind = "conditional")]
    impl Conditional {
        #[cfg(not(test))]
        fn configure(spec: ChildSpec) -> ChildSpec {
            spec.label("in", "production")
        }

        fn arm(&mut self, cx: &mut Context<Self>) {
            cx.set_alarm(SECOND);
        }

        fn has_rung(&self) -> bool {
            self.0
        }

        #[cfg(test)]
        fn alarm(&mut self) {
            self.0 = true;
        }

        #[cfg(not(test))]
        async fn alarm(&mut self, _: &mut Context<Self>) {}
    }

    let spec = ChildSpec::new::<EntityKind<Conditional>>("a", &()).unwrap();
    assert_eq!(Conditional::configure(spec.clone()), spec);
    let mut sim =
        homes::cluster(BackendKind::Hub, 1, || ChildKinds::default().kind(Conditional::kind()));
    let entity = Conditional::named(&sim.supervisor("m0").unwrap(), "a").unwrap();
    sim.block_on(entity.arm()).unwrap().unwrap();
    sim.run_for(SECOND * 2).unwrap();
    assert_eq!(sim.block_on(entity.has_rung()).unwrap(), Ok(true));
}

/// The first release of a kind, written for Pogo 0.4.0.
#[derive(Default, Serialize, Deserialize)]
struct Listed(u64);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Listed {
    async fn add(&mut self, amount: u64, _: &mut Context<Self>) -> Reply<()> {
        self.0 += amount;
        Ok(())
    }

    async fn add_product(&mut self, (a, b): (u64, u64), _: &mut Context<Self>) -> Reply<()> {
        self.0 += a * b;
        Ok(())
    }

    async fn sum(&self, (): (), _: &Context<Self>) -> Reply<u64> {
        Ok(self.0)
    }
}

impl Entity for Listed {
    const KIND: &str = "sum";
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add).write("add_product", Self::add_product).read("sum", Self::sum)
    }
}

/// The second release adopts the attribute.
#[derive(Default, Serialize, Deserialize)]
struct Adopted(u64);

#[pogo::entity(kind = "sum")]
impl Adopted {
    fn add(&mut self, amount: u64) {
        self.0 += amount;
    }

    fn add_product(&mut self, a: u64, b: u64) {
        self.0 += a * b;
    }

    fn sum(&self) -> u64 {
        self.0
    }
}

/// The third release renames a method, and adds optional arguments.
#[derive(Default, Serialize, Deserialize)]
struct Extended(u64);

#[pogo::entity(kind = "sum")]
impl Extended {
    #[handler(name = "add")]
    fn increase(&mut self, amount: u64, bonus: Option<u64>) {
        self.0 += amount + bonus.unwrap_or(0);
    }

    fn add_product(&mut self, a: u64, b: u64, c: Option<u64>) {
        self.0 += a * b * c.unwrap_or(1);
    }

    fn sum(&self, unit: Option<u64>) -> u64 {
        self.0 / unit.unwrap_or(1)
    }
}

async fn member<E: Entity<Shared = ()>>(name: &str) -> Supervisor<MemoryOnly> {
    let builder = Supervisor::builder("releases").backend("memory://releases").name(name);
    builder.kind(E::kind(())).start().await.unwrap()
}

/// Sends the same requests from all three releases, which add 18.
async fn call_from_every_release(caller: &Supervisor<MemoryOnly>, before: u64) {
    let listed = Listed::named(caller, "a").unwrap();
    let adopted = Adopted::named(caller, "a").unwrap();
    let extended = Extended::named(caller, "a").unwrap();
    listed.write(Listed::add, 1).within(MINUTE).await.unwrap();
    adopted.add(1).await.unwrap();
    extended.increase(1, None).await.unwrap();
    listed.write(Listed::add_product, (1, 5)).within(MINUTE).await.unwrap();
    adopted.add_product(1, 5).await.unwrap();
    extended.add_product(1, 5, None).await.unwrap();
    // A key has the same request in every release, so this adds 100 only once.
    listed.write(Listed::add, 100).key("k").within(MINUTE).await.unwrap();
    extended.increase(100, None).key("k").await.unwrap();
    let sum = Ok(100 + before + 18);
    assert_eq!(listed.read(Listed::sum, ()).within(MINUTE).await, sum);
    assert_eq!(adopted.sum().await, sum);
    assert_eq!(extended.sum(None).await, sum);
}

#[tokio::test]
async fn releases_call_each_other_during_rolling_updates() {
    let caller = Supervisor::builder("releases").backend("memory://releases").name("caller");
    let caller = caller.start().await.unwrap();
    let extended = Extended::named(&caller, "a").unwrap();

    let first = member::<Listed>("first").await;
    call_from_every_release(&caller, 0).await;
    let second = member::<Adopted>("second").await;
    first.shutdown().await;
    call_from_every_release(&caller, 18).await;
    let error = extended.increase(1, Some(1)).within(Duration::from_secs(30)).await.unwrap_err();
    assert_eq!((error.cause(), error.is_retryable()), (Some(Cause::UnknownHandler), true));

    let _third = member::<Extended>("third").await;
    second.shutdown().await;
    call_from_every_release(&caller, 36).await;
    extended.increase(10, Some(20)).await.unwrap();
    extended.add_product(2, 2, Some(4)).await.unwrap();
    assert_eq!(extended.sum(Some(100)).await, Ok(2));
}

homes::also_in_rows!(
    methods_have_ordinary_signatures,
    calls_outlive_their_reference,
    results_of_messages_and_effects_reach_methods_of_every_shape,
    write_resets_a_skipped_field,
    settings_are_safe_unless_an_option_changes_them,
    cfg_attributes_select_the_alarm_handler_and_the_configuration,
);
