//! Checks on submitted specs that the supervisor cannot make, because it does not interpret arguments.

use pogo_core::{
    membership::MemberStatus,
    node::{Feature, MemberView, RequestError},
    runtime::Supervisor,
    spec::ChildSpec,
};
use serde_json::Value;

use super::jobs;
use crate::{error::ApiError, redaction};

/// Checks the specs of one request.
pub(super) struct Admission<'a> {
    supervisor: &'a Supervisor<()>,
    /// The live members, fetched for the first spec that depends on them.
    members: Option<Vec<MemberView>>,
}

impl<'a> Admission<'a> {
    pub(super) const fn new(supervisor: &'a Supervisor<()>) -> Self {
        Self { supervisor, members: None }
    }

    /// Refuses a spec that is redacted, that has an unusable schedule, or that an older member could take but not run.
    pub(super) async fn check(&mut self, spec: &ChildSpec) -> Result<(), ApiError> {
        redaction::check(spec).map_err(|it| ApiError::bad_request("bad_spec", it.to_string()))?;
        // A file that 0.1.0 accepted can be applied again while it is unchanged.
        if let Err(error) = jobs::check_schedule(spec)
            && self.supervisor.spec(&spec.id).await?.as_deref() != Some(spec)
        {
            return Err(error);
        }
        let Some(feature) = required_feature(spec) else { return Ok(()) };
        if self.members.is_none() {
            self.members = Some(self.supervisor.members().await?);
        }
        Ok(check_members(self.members.as_deref().unwrap_or_default(), spec, feature)?)
    }
}

fn required_feature(spec: &ChildSpec) -> Option<Feature> {
    if spec.kind.as_str() != "command" {
        return None;
    }
    let args: Value = spec.args.decode().ok()?;
    // The newest feature comes first, because a member that has it also has the older ones.
    if ["stop_signal", "stop_target", "env_file_syntax"].iter().any(|key| args.get(key).is_some()) {
        return Some(Feature::StopSignalsAndDotenv);
    }
    if args.get("schedule").and_then(Value::as_str).is_some_and(jobs::is_extended_schedule) {
        return Some(Feature::ExtendedSchedules);
    }
    args.get("health").or_else(|| args.get("env_files")).map(|_| Feature::HealthChecksAndEnvFiles)
}

fn check_members(
    members: &[MemberView],
    spec: &ChildSpec,
    feature: Feature,
) -> Result<(), RequestError> {
    let outdated = members.iter().find(|it| {
        it.status == MemberStatus::Active && it.kinds.contains(&spec.kind) && !it.supports(feature)
    });
    outdated.map_or(Ok(()), |it| {
        Err(RequestError::NeedsUpgrade { feature, member: it.id.name.clone() })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn new_program_options_need_every_member_that_runs_programs_upgraded() {
        let spec =
            |args| crate::text::spec(json!({"id": "a", "kind": "command", "args": args})).unwrap();
        let member = |kind: &str, features: &[Feature]| -> MemberView {
            serde_json::from_value(json!({
                "id": {"name": "b", "incarnation": 1, "boot": "0".repeat(32)}, "status": "active",
                "cordoned": false, "weight": 1, "labels": {}, "kinds": [kind], "version": "1",
                "is_me": false, "features": features,
            }))
            .unwrap()
        };
        assert_eq!(required_feature(&spec(json!({"env": {"health": "1"}}))), None);
        for key in ["stop_signal", "stop_target", "env_file_syntax"] {
            let spec = spec(json!({key: "", "health": {}, "schedule": "@every 1s"}));
            assert_eq!(required_feature(&spec), Some(Feature::StopSignalsAndDotenv));
        }
        for spec in [spec(json!({"health": {}})), spec(json!({"env_files": []}))] {
            let feature = required_feature(&spec).unwrap();
            let capable = [member("command", Feature::ALL), member("idle", &[])];
            check_members(&capable, &spec, feature).unwrap();
            check_members(&[member("command", &[])], &spec, feature).unwrap_err();
        }
    }
}
