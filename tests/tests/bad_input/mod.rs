//! Tests that invalid input is rejected with a specific error and has no side effects.

mod starting;

use std::{assert_matches, fmt::Debug, time::Duration};

use futures_util::FutureExt;
use pogo::{
    Args, ChildContext, ChildId, ChildInfo, ChildSpec, Exclusivity, Listing, Shutdown, Status,
    Supervisor,
    child::{Handover, Kind},
    cluster::{Batch, ClusterName, MemberName, MemberView, Scope, Started, Terminated},
    error::{IdError, RequestError, SpecError, StartChildError},
    monitor::{Event, EventItem, Events, PendingReason},
};

use crate::cluster::{
    Cluster, WITHIN, accepted, eventually, listen, members_of, next, of_kind, running, started,
    steady, steady_with,
};

/// Two members with one running child, plus their event streams and initial state.
struct Fixture {
    members: [Supervisor; 2],
    events: [Events; 2],
    before: ClusterState,
    barriers: u32,
}

#[derive(Debug, Clone, PartialEq)]
struct ClusterState {
    members: Vec<MemberView>,
    children: Vec<ChildInfo>,
}

async fn cluster_state(member: &Supervisor) -> ClusterState {
    let mut members = members_of(member).await;
    for view in &mut members {
        view.is_me = false;
    }
    ClusterState {
        members,
        children: member.which_children(Listing::Global).await.expect("which_children failed"),
    }
}

impl Fixture {
    async fn new(test: &str) -> Self {
        let cluster = Cluster::new(test);
        let members = cluster.members(["a", "b"]).await;
        let present = steady("present");
        accepted(&members[0], [present.clone()]).await;
        cluster.settled(&[&members[0], &members[1]], &[present.id]).await;
        let before = cluster_state(&members[0]).await;
        let events = [listen(&members[0]).await, listen(&members[1]).await];
        Self { members, events, before, barriers: 0 }
    }

    fn member(&self) -> &Supervisor {
        &self.members[0]
    }

    /// Asserts that no member has changed since the last check. Starts a child as a barrier: any
    /// earlier event must arrive before that child's events.
    async fn assert_unchanged(&mut self) {
        let barrier = steady(&format!("fence{}", self.barriers));
        self.barriers += 1;
        accepted(&self.members[0], [barrier.clone()]).await;
        for (member, events) in self.members.iter().zip(&mut self.events) {
            next(events, |event| match event {
                Event::Child(child) if child.id == barrier.id => {
                    (child.status == Status::Running).then_some(())
                }
                Event::RunStarted { id, .. } if id == barrier.id => None,
                other => panic!("unexpected change: {other:?}"),
            })
            .await;
            running(member, &barrier.id).await;
        }
        self.members[0].terminate_child(&barrier.id).await.expect("terminate_child failed");
        for (member, events) in self.members.iter().zip(&mut self.events) {
            next(events, |event| matches!(event, Event::ChildGone { .. }).then_some(())).await;
            eventually("the cluster state is unchanged", async || {
                let now = cluster_state(member).await;
                if now == self.before { Ok(()) } else { Err(now) }
            })
            .await;
        }
        for events in &mut self.events {
            while let Some(item) = events.next().now_or_never() {
                assert!(is_of(item.as_ref(), &barrier.id), "unexpected change: {item:?}");
            }
        }
    }

    /// Asserts that every member rejects `spec`, since their local state may differ.
    async fn refuses<R: Debug>(
        &mut self,
        spec: &ChildSpec,
        refusal: impl Fn(StartChildError) -> Result<R, StartChildError>,
    ) {
        for member in &self.members {
            for outcome in [
                member.start_child(spec.clone()).await,
                member.start_or_replace(spec.clone()).await,
                member.replace_child(spec.clone()).await,
                member.start_children([spec.clone()], Batch::EachAlone).await.remove(0),
            ] {
                refusal(outcome.expect_err("should be rejected")).expect("wrong error variant");
            }
        }
        self.assert_unchanged().await;
    }
}

fn is_of(item: Option<&EventItem>, barrier: &ChildId) -> bool {
    match item {
        Some(EventItem::Event(
            Event::Child(ChildInfo { id, .. })
            | Event::ChildGone { id }
            | Event::RunStopping { id, .. }
            | Event::RunExited { id, .. },
        )) => id == barrier,
        _ => false,
    }
}

fn spec_error(refusal: StartChildError) -> Result<SpecError, StartChildError> {
    match refusal {
        StartChildError::Spec(error) => Ok(error),
        other => Err(other),
    }
}

/// Checks the validation rules that all string IDs share.
fn assert_id_is_validated<T: Debug + PartialEq>(
    what: &'static str,
    max: usize,
    new: impl Fn(String) -> Result<T, IdError>,
) {
    assert_eq!(new(String::new()), Err(IdError::Empty { what }));
    let len = max + 1;
    assert_eq!(new("x".repeat(len)), Err(IdError::TooLong { what, len, max }));
    // The limit is in bytes, not characters.
    assert_eq!(new("ü".repeat(max)), Err(IdError::TooLong { what, len: 2 * max, max }));
    assert_eq!(new("a\u{7}b".to_owned()), Err(IdError::ControlCharacter { what, at: 1 }));
    assert_eq!(new("a\nb".to_owned()), Err(IdError::ControlCharacter { what, at: 1 }));
    new("x".repeat(max)).expect("the maximum length should be accepted");
}

#[test]
fn ids_are_validated_on_construction_and_deserialization() {
    assert_id_is_validated("child id", 256, ChildId::new);
    assert_id_is_validated("kind", 64, Kind::new);
    assert_id_is_validated("member name", 128, MemberName::new);
    assert_id_is_validated("cluster name", 64, ClusterName::new);
    assert_id_is_validated("scope", 64, Scope::new);
    let json = |id: &str| serde_json::json!({ "id": id, "kind": "steady", "args": 0 });
    serde_json::from_value::<ChildSpec>(json("fine")).expect("valid spec");
    for id in ["", "a\nb", &"x".repeat(257)] {
        serde_json::from_value::<ChildSpec>(json(id))
            .expect_err("deserialization should validate the id");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_args_and_labels_are_refused_and_change_nothing() {
    let mut fixture = Fixture::new("oversized").await;
    let id: ChildId = "big".parse().expect("valid id");
    // The JSON encoding adds two quotes.
    let text = |bytes: usize| Args::new(&"x".repeat(bytes - 2)).expect("valid args");
    let big =
        |bytes| ChildSpec::of_kind(id.clone(), "nobody".parse().expect("valid kind"), text(bytes));
    let len = 64 * 1024 + 1;
    let max = 64 * 1024;
    fixture
        .refuses(&big(len), |refusal| {
            let error = spec_error(refusal)?;
            assert_eq!(error, SpecError::ArgsTooLong { len, max });
            Ok(())
        })
        .await;

    let what = "labels";
    let many = (0..17).fold(steady("many"), |spec, n| spec.label(format!("l{n}"), ""));
    fixture
        .refuses(&many, |refusal| {
            let error = spec_error(refusal)?;
            assert_eq!(error, SpecError::TooManyLabels { what, count: 17, max: 16 });
            Ok(())
        })
        .await;
    let many = (0..17).fold(steady("many"), |spec, n| spec.require(format!("l{n}"), ""));
    fixture
        .refuses(&many, |refusal| {
            let error = spec_error(refusal)?;
            assert_matches!(error, SpecError::TooManyLabels { count: 17, max: 16, .. });
            Ok(())
        })
        .await;
    let long = "x".repeat(129);
    for spec in [steady("long").label(&long, "v"), steady("long").label("k", &long)] {
        fixture
            .refuses(&spec, |refusal| {
                let error = spec_error(refusal)?;
                let too_long =
                    matches!(error, SpecError::Id(IdError::TooLong { len: 129, max: 128, .. }));
                assert!(too_long, "{error:?}");
                Ok(())
            })
            .await;
    }
    for spec in [steady("control").label("k\n", "v"), steady("control").label("", "v")] {
        fixture
            .refuses(&spec, |refusal| match spec_error(refusal)? {
                SpecError::Id(IdError::ControlCharacter { .. } | IdError::Empty { .. }) => Ok(()),
                other => Err(other.into()),
            })
            .await;
    }

    // A spec exactly at the limits is accepted.
    let largest =
        (0..16).fold(big(max), |spec, n| spec.label(format!("{n:0>128}"), "x".repeat(128)));
    accepted(fixture.member(), [largest.clone()]).await;
    let listed =
        fixture.members[0].lookup(&largest.id).await.expect("lookup failed").expect("no child");
    assert_eq!(listed.labels, largest.labels);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contradictory_specs_are_refused_and_change_nothing() {
    let mut fixture = Fixture::new("contradictory").await;
    let zero = steady("zero").shutdown(Shutdown::Grace(Duration::ZERO));
    fixture
        .refuses(&zero, |refusal| {
            assert_eq!(spec_error(refusal)?, SpecError::ZeroGrace);
            Ok(())
        })
        .await;
    let exclusivity = Exclusivity::Strict;
    let both = steady("both").handover(Handover::StartFirst).exclusivity(exclusivity);
    fixture
        .refuses(&both, |refusal| {
            assert_eq!(spec_error(refusal)?, SpecError::StartFirstNotAllowed { exclusivity });
            Ok(())
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn args_that_do_not_decode_for_a_known_kind_are_refused_and_change_nothing() {
    let mut fixture = Fixture::new("args").await;
    for args in [serde_json::json!("text"), serde_json::json!(-1), serde_json::json!({"n": 1})] {
        let spec = ChildSpec::of_kind(
            "odd".parse().expect("valid id"),
            "steady".parse().expect("valid kind"),
            Args::from_value(&args),
        );
        fixture
            .refuses(&spec, |refusal| match refusal {
                StartChildError::Args { kind, reason } => {
                    assert_eq!(kind.as_str(), "steady");
                    assert!(
                        reason.contains("u32"),
                        "the error should name the expected type: {reason}"
                    );
                    Ok(())
                }
                other => Err(other),
            })
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_spec_rejects_itself_or_the_whole_batch_depending_on_mode() {
    let mut fixture = Fixture::new("batch").await;
    let bad = steady("bad").label("", "");
    let twice = [steady("x"), steady("x"), bad.clone()];
    let outcomes = fixture.member().start_children(twice.clone(), Batch::AllOrNothing).await;
    let [first, second, third] = outcomes.try_into().expect("one outcome per spec");
    assert_matches!(first, Err(StartChildError::RefusedTogether { .. }));
    let is_twice = |it: &StartChildError| matches!(it, StartChildError::Duplicate { id } if *id == twice[0].id);
    assert!(second.as_ref().is_err_and(is_twice), "{second:?}");
    assert_matches!(third, Err(StartChildError::Spec(SpecError::Id(_))));
    fixture.assert_unchanged().await;

    // A conflict with an existing child also rejects the whole batch.
    let outcomes = fixture
        .member()
        .start_children([steady("x"), steady_with("present", 9)], Batch::AllOrNothing);
    let [first, second] = outcomes.await.try_into().expect("one outcome per spec");
    assert_matches!(first, Err(StartChildError::RefusedTogether { .. }));
    assert_matches!(second, Err(StartChildError::Conflict { .. }));
    eventually("the cluster state is unchanged", async || {
        let now = cluster_state(fixture.member()).await;
        if now == fixture.before { Ok(()) } else { Err(now) }
    })
    .await;

    let outcomes = fixture.member().start_children(twice, Batch::EachAlone).await;
    let [first, second, third] = outcomes.try_into().expect("one outcome per spec");
    assert_eq!(first.expect("the first spec should be accepted"), Started::Accepted);
    assert_matches!(second, Err(StartChildError::Duplicate { .. }));
    assert_matches!(third, Err(StartChildError::Spec(_)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_for_unknown_children_or_members_change_nothing() {
    let mut fixture = Fixture::new("absent").await;
    let absent = steady("absent");
    for member in &fixture.members {
        let refused = member.replace_child(absent.clone()).await;
        let is_absent = |it: &StartChildError| matches!(it, StartChildError::NotFound { id } if *id == absent.id);
        assert!(refused.as_ref().is_err_and(is_absent), "{refused:?}");
        let ended = member.terminate_child(&absent.id).await.expect("terminate_child failed");
        assert_eq!(ended, Terminated::NotFound);
        assert!(!member.restart_child(&absent.id).await.expect("restart_child failed"));
        assert_eq!(member.lookup(&absent.id).await.expect("lookup failed"), None);
        assert_eq!(member.explain(&absent.id).await.expect("explain failed"), None);
        let nobody: MemberName = "nobody".parse().expect("valid name");
        assert_eq!(member.plan_leave(&nobody).await.expect("plan_leave failed"), None);
        for outcome in [
            member.cordon(&nobody).await,
            member.uncordon(&nobody).await,
            member.drain(&nobody, WITHIN).await.map(drop),
        ] {
            let is_unknown = |it: &RequestError| matches!(it, RequestError::UnknownMember { name } if *name == nobody);
            assert!(outcome.as_ref().is_err_and(is_unknown), "{outcome:?}");
        }
    }
    fixture.assert_unchanged().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_of_an_unavailable_kind_is_pending_until_a_member_offers_the_kind() {
    let cluster = Cluster::new("kind");
    let [a, b] = cluster.members(["a", "b"]).await;
    let spec = of_kind("rare", "rare");
    accepted(&a, [spec.clone()]).await;
    for member in [&a, &b] {
        eventually("the child is pending on its kind", async || {
            let child = member.lookup(&spec.id).await.expect("lookup failed");
            match child.as_ref().map(|child| &child.status) {
                Some(Status::Pending { why: PendingReason::NoMemberOffersKind { kind } }) => {
                    assert_eq!(*kind, spec.kind);
                    Ok(())
                }
                _ => Err(child),
            }
        })
        .await;
    }
    let rare = |(): (), cx: ChildContext| async move {
        cx.stopping().await;
        Ok(())
    };
    let c = started(cluster.builder("c").kind_fn("rare", rare)).await;
    for member in [&a, &b, &c] {
        assert_eq!(running(member, &spec.id).await.member, Some("c".parse().expect("valid name")));
    }
    c.shutdown().await;
    eventually("the child is pending again", async || {
        let child = a.lookup(&spec.id).await.expect("lookup failed");
        match child.as_ref().map(|child| &child.status) {
            Some(Status::Pending { why: PendingReason::NoMemberOffersKind { .. } }) => Ok(()),
            _ => Err(child),
        }
    })
    .await;
}
