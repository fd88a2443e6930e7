//! Rolling updates of real workers: good releases complete despite outages, and broken ones stop (R31).
//!
//! `POGO_SEEDS=FROM..TO` selects the seeds of the families. The soak tier runs 1,000 of each.

mod only_child;
mod outages;
mod service;
mod worker;

use std::{panic::catch_unwind, time::Duration};

use pogo_core::node::Listing;
use pogo_test_support::{by_tier, seeds_or};

use self::{
    outages::Hazard,
    service::{STORE, STRICT_STORE, Service},
    worker::{Outage, Release},
};

/// The seconds within which a good member must pass. Repeated outages can use up four rounds of retries.
const LONGEST_STEP: u64 = 3_600;

/// Runs a family, and prints the most extra moves of a child.
fn for_each_seed(default_seeds: u64, run: fn(u64) -> Service) {
    let seeds = seeds_or(0..by_tier(default_seeds, 1_000));
    let count = seeds.len();
    let mut failed = Vec::new();
    let mut most_moves = 0;
    let mut longest = Duration::ZERO;

    for seed in seeds {
        if let Ok(service) = catch_unwind(|| run(seed)) {
            most_moves = most_moves.max(service.most_extra_moves());
            longest = longest.max(service.sim.now());
        } else {
            failed.push(seed);
        }
    }

    println!(
        "{count} seeds: at most {most_moves} extra moves of a child; the longest run lasted {longest:.0?}"
    );
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
}

/// Waits until both Kubernetes and `pogo wait` would continue.
fn await_gate(service: &mut Service, member: &str) {
    let has_passed = service.becomes_available(member, LONGEST_STEP)
        && service.within(LONGEST_STEP, |it| it.problems(member).is_empty());

    assert!(has_passed, "a good release stops at {member}: {:?}", service.problems(member));
}

/// Starts the successor of `old`: beside it as in a Deployment, or under its name.
fn start_successor(service: &mut Service, old: &str, release: Release, surges: bool) -> String {
    if surges {
        return service.add(release);
    }

    service.restart(old, release);
    old.to_owned()
}

fn replace(service: &mut Service, old: &str, surges: bool) {
    let new = start_successor(service, old, Release::Good, surges);
    await_gate(service, &new);

    if surges {
        service.remove(old);
    }
}

fn scale(service: &mut Service) {
    if service.members.len() > 3 {
        let member = service.any_member();
        service.remove(&member);
    } else {
        service.add(Release::Good);
    }

    let seconds = service.draw(1..30);
    service.pass(seconds);
}

/// Scales the service and deploys a good release, twice.
fn deploy_during(hazard: Hazard, mut service: Service) -> Service {
    service.hazard = hazard;

    for _ in 0..2 {
        scale(&mut service);
        let surges = service.draw(0..2) == 0;
        for old in service.members.clone() {
            replace(&mut service, &old, surges);
        }
    }

    assert!(service.within(LONGEST_STEP, |it| it.all_work() && it.ready.len() == it.members.len()));
    service
}

/// Rolls a broken release out until it halts. Returns its members, of which the last is unready.
fn deploy_until_halted(service: &mut Service, release: Release) -> Vec<String> {
    let surges = service.draw(0..2) == 0;

    // A member with too few workers passes, so the rollout can reach a second one.
    let mut broken = Vec::new();
    for old in ["m0", "m1"] {
        let new = start_successor(service, old, release, surges);
        broken.push(new.clone());
        if !service.becomes_available(&new, 100) {
            break;
        }

        let may_pass = old == "m0" && service.share(&new) < release.telling_share();
        assert!(may_pass, "{release:?} passes {new}");
        if surges {
            service.remove(old);
        }
    }

    broken
}

#[test]
fn good_releases_complete_despite_outages() {
    for_each_seed(10, |seed| deploy_during(Hazard::AnyOutages, Service::start(seed)));
}

#[test]
fn common_outages_fail_no_probe_and_advise_no_rollback() {
    for_each_seed(4, |seed| {
        let backend = match seed % 8 {
            7 => "gossip",
            1 | 3 | 5 => STRICT_STORE,
            _ => STORE,
        };
        deploy_during(Hazard::CommonOutages, Service::on(backend, seed))
    });
}

#[test]
fn late_failures_halt_a_rollout_and_a_store_outage_does_not_resume_it() {
    for_each_seed(5, |seed| {
        let release = match seed % 5 {
            0 => Release::Refused,
            1 => Release::Unhealthy,
            step => Release::FailsAfter(5 * (step - 1)),
        };
        let mut service = Service::on(if seed % 2 == 0 { STORE } else { STRICT_STORE }, seed);
        let halted = deploy_until_halted(&mut service, release).pop().unwrap();

        // While its workers are being retried, the member can be ready for less than `minReadySeconds`.
        let delay = service.draw(0..60);
        assert!(!service.becomes_available(&halted, delay), "{release:?} passes");
        assert!(service.within(30, |it| !it.ready.contains_key(&halted)));

        // The store is often the database of the workers too.
        let seconds = service.draw(1..120);
        service.fail_store(seconds);
        if service.draw(0..2) == 0 {
            service.fail_broker(Outage::AllConnections, seconds);
        }

        assert!(!service.becomes_available(&halted, seconds + 200), "{release:?} resumes");
        service
    });
}

#[test]
fn outage_of_the_broker_resumes_a_halted_rollout_only_after_five_minutes() {
    for_each_seed(2, |seed| {
        let release = if seed % 2 == 0 { Release::FailsAfter(5) } else { Release::Unhealthy };
        let mut service = Service::on(STORE, seed);
        let halted = deploy_until_halted(&mut service, release).pop().unwrap();
        assert!(service.within(30, |service| !service.ready.contains_key(&halted)));

        let seconds = service.draw(3..120);
        service.fail_broker(Outage::AllConnections, seconds);
        assert!(!service.becomes_available(&halted, seconds + 200), "{release:?} resumes");

        // The update may be the repair.
        service.fail_broker(Outage::AllConnections, 1_000);
        assert!(service.becomes_available(&halted, 400));
        service
    });
}

#[test]
fn crashed_member_is_no_sign_that_an_outage_spares_the_others() {
    let mut service = Service::on(STORE, 0);
    let member = service.add(Release::Good);
    service.pass(10);

    // The reports of `m0` outlast the outage, and its children then start well on the other members.
    service.members.retain(|name| name != "m0");
    service.sim.crash("m0").unwrap();
    service.fail_broker(Outage::AllConnections, 7);
    for _ in 0..60 {
        service.pass(1);
        assert_eq!(service.problems("m1"), []);
        assert!(service.ready.contains_key(&member));
    }
}

#[test]
fn probe_that_has_passed_for_a_minute_survives_a_fault_which_the_status_reports() {
    let mut service = Service::start(0);

    // The outage keeps the member from being proven.
    let member = service.add(Release::Good);
    service.pass(20);
    service.fail_broker(Outage::AllConnections, 5);
    service.pass(50);

    service.fail_broker(Outage::Member(member.clone()), 300);
    assert!(service.within(120, |it| !it.problems("m0").is_empty()));
    assert!(service.ready.contains_key(&member));
}

#[test]
fn broken_releases_stop_and_are_rolled_back() {
    for_each_seed(10, |seed| {
        let releases = [
            Release::Refused,
            Release::Hangs,
            Release::Unhealthy,
            Release::Returns,
            Release::Aborts,
        ];
        let release = releases[usize::try_from(seed % 5).unwrap()];
        let mut service = Service::start(seed);
        let broken = deploy_until_halted(&mut service, release);

        let halted = broken.last().unwrap();
        if service.draw(0..2) == 0 {
            service.restart(halted, release);
        } else {
            for old in service.members.clone().iter().filter(|it| !broken.contains(it)) {
                service.restart(old, Release::Good);
                assert!(service.becomes_available(old, LONGEST_STEP));
            }
        }
        assert!(!service.becomes_available(halted, 100), "the rollout of {release:?} resumes");

        for member in broken.iter().rev() {
            replace(&mut service, member, false);
        }
        assert!(service.within(LONGEST_STEP, Service::all_work));
        service
    });
}

#[test]
fn workers_leave_a_member_without_a_route_and_return_afterwards() {
    let mut service = Service::start(1);
    service.environment().outage = Some(Outage::Member("m2".to_owned()));
    service.pass(5);
    assert!(!service.all_work());
    assert!(service.within(70, Service::all_work));
    assert_eq!(service.problems("m0"), []);

    service.environment().outage = None;
    service.pass(240);
    let supervisor = service.sim.supervisor("m2").unwrap();
    let local = async move { supervisor.which_children(Listing::Local).await };
    assert!(service.sim.block_on(local).unwrap().unwrap().len() > 1);
    assert!(service.all_work());
}

#[test]
fn common_outage_moves_no_worker_and_bad_tenant_tries_two_members() {
    for (outage, moves) in [(Outage::AllConnections, 0), (Outage::Tenant(0), 2)] {
        let mut service = Service::start(0);
        service.environment().outage = Some(outage);
        service.pass(600);

        assert!(!service.all_work());
        assert_eq!(service.most_extra_moves(), moves);
    }
}

#[test]
fn failing_member_leaves_a_new_revision_to_another_caller_for_a_minute() {
    for has_other_call in [true, false] {
        let mut service = Service::start(0);
        let broken = service.add(Release::Refused);
        service.pass(20);

        service.apply(&broken, 2, false);
        service.pass(20);
        assert!(service.all_work());

        if has_other_call {
            service.apply("m0", 2, true);
        }
        service.pass(60);
        assert_eq!(service.all_work(), has_other_call);
    }
}

#[test]
fn agreed_list_with_wrong_arguments_fails_the_wait_but_no_probe_or_rollback() {
    let mut service = Service::start(0);
    replace(&mut service, "m1", false);
    service.apply("m1", 1, false);
    service.restart("m0", Release::Good);
    service.apply("m0", 1, false);
    service.pass(5);
    assert_eq!(service.problems("m2")[0].status, "failing-list");
    assert_eq!(service.ready.len(), 3);

    service.restart("m2", Release::Good);
    service.apply("m2", 1, true);
    service.pass(5);
    assert_eq!(service.problems("m2"), []);
    assert_ne!(service.problems("m0"), []);

    service.pass(600);
    assert_eq!(service.problems("m0"), []);
}
