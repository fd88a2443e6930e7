//! A spec that names no mode gets that of its kind of entity (R39).

use super::{
    singletons::{on_backend, quorum},
    *,
};
use crate::{
    node::wire::{SpecRecord, spec_key},
    spec::Exclusivity,
};

fn runner() -> TestNode {
    let entity = EntityMode { consistency: Consistency::Deployment, exclusivity: None };
    let entities = [(Kind::new("k").unwrap(), entity)].into();
    on_backend(Guarantee::None, 2, &Config { entities, ..Config::default() })
}

fn stored_mode(solo: &TestNode) -> Option<Exclusivity> {
    let value = solo.store[&spec_key(&id("x"))].value.as_ref().unwrap();
    let mode = SpecRecord::read(value).unwrap().spec.resolved_exclusivity();

    let json: serde_json::Value = serde_json::from_slice(value).unwrap();
    assert_eq!(json["spec"]["exclusivity"], json!(mode), "older releases read only this field");
    mode
}

fn request(spec: ChildSpec, mode: StartMode) -> Request {
    Request::Start { specs: vec![spec], mode, all_or_nothing: false }
}

#[test]
fn every_start_gives_the_mode_and_is_idempotent() {
    let list = Arc::new(Declaration { set: None, revision: None, is_copy: false });
    for creation in [
        request(spec("x"), StartMode::Start),
        request(spec("x"), StartMode::StartOrReplace),
        request(spec("x"), StartMode::Initial),
        request(spec("x"), StartMode::OnDemand),
        request(spec("x").exclusivity(quorum(2)), StartMode::OnDemand),
        Request::List(ListRequest::Declare(list, vec![Arc::new(spec("x"))])),
    ] {
        let mut solo = runner();
        solo.request(creation);
        assert_eq!(stored_mode(&solo), Some(quorum(2)));
        assert!(matches!(solo.start(spec("x")), Ok(Started::AlreadyPresent(_))));
    }
}

#[test]
fn member_without_the_kind_uses_the_published_mode() {
    let mut solo = on_backend(Guarantee::None, 0, &Config::default());
    solo.join("b");
    solo.owned("b", &OwnedKey::Metadata, wire::to_json(&runner().node.own_metadata()).ok());

    solo.start(spec("x")).unwrap();
    assert_eq!(stored_mode(&solo), Some(quorum(2)));
}

#[test]
fn replacement_keeps_the_mode() {
    let mut solo = runner();
    solo.request(request(spec("x").exclusivity(quorum(3)), StartMode::OnDemand));

    solo.request(request(with_other_args(spec("x")), StartMode::Replace));
    assert_eq!(stored_mode(&solo), Some(quorum(3)));
}

#[test]
fn named_modes_and_other_kinds_are_unchanged() {
    let mut solo = runner();
    solo.start(spec("x").exclusivity(Exclusivity::Available)).unwrap();
    assert_eq!(stored_mode(&solo), Some(Exclusivity::Available));

    let mut solo = on_backend(Guarantee::None, 2, &Config::default());
    solo.start(spec("x")).unwrap();
    assert_eq!(stored_mode(&solo), None);
}

fn scheduler(claims: Guarantee) -> TestNode {
    let strict_arguments = [(Kind::new("k").unwrap(), "schedule")].into();
    on_backend(claims, 0, &Config { strict_arguments, ..Config::default() })
}

fn scheduled() -> ChildSpec {
    ChildSpec { args: Args::from_value(&json!({"schedule": "@daily"})), ..spec("x") }
}

#[test]
fn argument_makes_a_child_strict_if_nothing_speaks_against_it() {
    let available = Exclusivity::Available;
    for (claims, spec, expected) in [
        (Guarantee::Linearizable, scheduled(), Some(Exclusivity::Strict)),
        (Guarantee::Linearizable, spec("x"), None),
        (Guarantee::Linearizable, scheduled().exclusivity(available), Some(available)),
        (Guarantee::Linearizable, scheduled().handover(crate::spec::Handover::StartFirst), None),
        (Guarantee::BestEffort, scheduled(), None),
        (Guarantee::None, scheduled(), None),
    ] {
        let mut solo = scheduler(claims);
        solo.start(spec.clone()).unwrap();

        assert_eq!(stored_mode(&solo), expected, "{claims}: {spec:?}");
        assert!(matches!(solo.start(spec), Ok(Started::AlreadyPresent(_))));
    }
}

#[test]
fn replacement_follows_the_argument() {
    let mut solo = scheduler(Guarantee::Linearizable);
    solo.start(spec("x")).unwrap();

    solo.request(request(scheduled(), StartMode::Replace));
    assert_eq!(stored_mode(&solo), Some(Exclusivity::Strict));

    solo.request(request(spec("x"), StartMode::Replace));
    assert_eq!(stored_mode(&solo), None);
}
