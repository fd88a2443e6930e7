//! Checks that the constants in `pogo::limits` match the enforced limits.

use std::time::Duration;

use pogo::{
    Args, ChildSpec, Shutdown, StartError,
    child::{AppStatus, Kind},
    cluster::{ClusterName, MemberName, Scope},
    error::IdError,
    limits,
    prelude::*,
};

use crate::member;

fn spec(args: &str) -> ChildSpec {
    ChildSpec::of_kind("x".parse().unwrap(), "k".parse().unwrap(), Args::new(args).unwrap())
}

fn assert_limit<T, E>(what: &str, limit: usize, take: impl Fn(String) -> Result<T, E>) {
    assert!(take("x".repeat(limit)).is_ok(), "{what} of {limit} bytes");
    assert!(take("x".repeat(limit + 1)).is_err(), "{what} of {} bytes", limit + 1);
}

#[test]
fn values_at_the_limit_are_accepted_and_larger_ones_rejected() {
    assert_limit("an id", limits::ID_BYTES, ChildId::try_from);
    assert_limit("a kind", limits::KIND_BYTES, Kind::try_from);
    assert_limit("a member's name", limits::MEMBER_BYTES, MemberName::try_from);
    assert_limit("a cluster's name", limits::CLUSTER_BYTES, ClusterName::try_from);
    assert_limit("a scope", limits::SCOPE_BYTES, Scope::try_from);
    // JSON adds two quotes to a string.
    assert_limit("args", limits::ARGS_BYTES - 2, |text| spec(&text).validate());
    assert_limit("a finding", limits::FINDING_BYTES - 2, |text| AppStatus::new(&text));
    assert_limit("a label", limits::LABEL_BYTES, |text| spec("").label(text, "").validate());
    let labelled = |count: usize| {
        (0..count).fold(spec(""), |spec, n| spec.label(n.to_string(), "")).validate()
    };
    assert!(labelled(limits::LABELS).is_ok() && labelled(limits::LABELS + 1).is_err());
    let graced = |grace: Duration| spec("").shutdown(Shutdown::Grace(grace)).validate();
    assert!(graced(limits::GRACE).is_ok());
    assert!(graced(limits::GRACE + Duration::from_nanos(1)).is_err());
}

#[tokio::test]
async fn version_above_its_limit_is_refused_at_the_start() {
    let version = "1".repeat(limits::VERSION_BYTES + 1);
    let refusal = member("memory://facade-version").version(version).start().await.unwrap_err();
    let StartError::Id(IdError::TooLong { max, .. }) = refusal else { panic!("{refusal:?}") };
    assert_eq!(max, limits::VERSION_BYTES);
}
