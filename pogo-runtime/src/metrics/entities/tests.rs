use super::{totals::register, turn::HandlerIndex, *};
use crate::metrics::registry::MetricsRegistry;

const SECOND: Duration = Duration::from_secs(1);
const FAST: Duration = Duration::from_micros(100);

struct Member {
    meters: EntityMeters,
    start: Instant,
}

impl Member {
    fn new() -> Self {
        let member = Self { meters: EntityMeters::default(), start: Instant::now() };
        let start = member.run("first").kind.created;
        Self { start, ..member }
    }

    fn run(&self, name: &str) -> RunMeter {
        let id = format!("account/{name}").parse().unwrap();
        self.meters.begin_run("account", ["add", "alarm"].into_iter(), id, Duration::ZERO)
    }

    fn add(&self, run: &mut RunMeter, at: Duration, took: Duration, outcome: TurnOutcome) {
        let turn = TurnTime { handler: HandlerIndex::listed(0), took };
        run.record(self.start + at, [(turn, outcome)]);
    }

    fn activity(&self, at: Duration) -> KindActivity {
        self.meters.activity(self.start + at).remove("account").unwrap()
    }

    fn page(&self, at: Duration) -> String {
        let registry = MetricsRegistry::default();
        register(&registry, &self.meters.totals(self.start + at));
        registry.to_string()
    }
}

#[track_caller]
fn assert_near(actual: f64, expected: f64, share: f64) {
    assert!((actual - expected).abs() <= expected * share, "{actual} is not near {expected}");
}

#[test]
fn steady_rate_is_exact_and_fades_within_the_window() {
    let member = Member::new();
    let mut run = member.run("a");
    for tick in 0..6_020 {
        let outcome = if tick % 10 == 0 { TurnOutcome::Panicked } else { TurnOutcome::Ok };
        member.add(&mut run, SECOND * tick / 10, SECOND / 20, outcome);
    }
    let activity = member.activity(SECOND * 602);
    assert_near(activity.handlers["add"].turns, 10.0, 1e-6);
    assert_near(activity.handlers["add"].errors, 1.0, 1e-6);
    assert_near(activity.busiest.values().next().unwrap().busy, 0.5, 1e-6);
    let ages: Vec<_> = activity.history.iter().map(|it| it.0).collect();
    assert_eq!(ages, (0..30).rev().map(|it| 7_000 + it * 10_000).collect::<Vec<_>>());
    activity.history.iter().for_each(|it| assert_near(it.1.turns, 10.0, 1e-6));

    assert!(member.activity(SECOND * 607).handlers["add"].turns < 6.0);
    let later = member.activity(SECOND * 632);
    assert_eq!((later.handlers["add"].quantile_ms(0.5), later.busiest.len()), (None, 0));
    assert!(member.activity(SECOND * 910).history.is_empty());
}

#[test]
fn quantiles_are_off_by_at_most_an_eighth() {
    for micros in [4_u32, 7, 8, 100, 1_023, 1_024, 12_345, 59_000_000] {
        let member = Member::new();
        let mut run = member.run("a");
        for _ in 0..90 {
            member.add(&mut run, SECOND, Duration::ZERO, TurnOutcome::Ok);
        }
        member.add(&mut run, SECOND, Duration::from_micros(micros.into()), TurnOutcome::Ok);
        let rates = &member.activity(SECOND).handlers["add"];
        assert!(rates.quantile_ms(0.5).unwrap() < 0.001);
        assert_near(rates.quantile_ms(0.99).unwrap(), f64::from(micros) / 1e3, 0.126);
    }
    assert_eq!(activity::bucket_of(Duration::MAX), activity::BUCKETS - 1);
}

#[test]
fn hot_and_slow_entities_are_ranked_among_many_in_bounded_memory() {
    let member = Member::new();
    let mut hot = member.run("hot");
    for number in 0..5_000 {
        let mut run = member.run(&number.to_string());
        member.add(&mut run, SECOND, FAST * 100, TurnOutcome::Ok);
        member.add(&mut run, SECOND, FAST * 100, TurnOutcome::Ok);
        if number % 100 == 99 {
            member.add(&mut hot, SECOND, FAST, TurnOutcome::Ok);
        }
    }
    member.add(&mut member.run("slow"), SECOND, SECOND, TurnOutcome::Ok);
    let busiest = member.activity(SECOND).busiest;
    let of = |id: &str| busiest[&id.parse::<ChildId>().unwrap()];
    assert_near(of("account/hot").turns, 50.0 * of("account/slow").turns, 1e-6);
    assert!(busiest.len() <= 16, "{busiest:?}");
}

#[test]
fn outbox_age_is_that_of_the_longest_wait_among_live_runs() {
    let member = Member::new();
    let age = |seconds| format!("pogo_entity_outbox_age_seconds{{kind=\"account\"}} {seconds}\n");
    let [mut first, mut second] = ["a", "b"].map(|it| member.run(it));
    first.set_outbox_since(Some(member.start));
    second.set_outbox_since(Some(member.start));
    second.set_outbox_since(Some(member.start + SECOND * 4));
    assert!(member.page(SECOND * 9).contains(&age(9)));
    drop(first);
    assert!(member.page(SECOND * 9).contains(&age(5)));
    second.set_outbox_since(None);
    assert!(member.page(SECOND * 9).contains(&age(0)));
}

#[test]
fn handlers_with_the_same_name_share_a_series() {
    let member = Member::new();
    let turns = [HandlerIndex::ALARM, HandlerIndex::listed(1)]
        .map(|handler| (TurnTime { handler, took: FAST }, TurnOutcome::StoreRefused));
    member.run("a").record(member.start, turns);
    let page = member.page(SECOND);
    assert!(
        page.contains(r#"{kind="account",handler="alarm",outcome="store-refused"} 2"#),
        "{page}"
    );
    assert!(!page.contains("(unknown)"), "{page}");
}
