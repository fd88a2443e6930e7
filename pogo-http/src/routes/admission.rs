//! Checks on submitted specs that the supervisor cannot make, because it does not interpret arguments.

use pogo_core::spec::ChildSpec;
use pogo_runtime::Supervisor;

use super::jobs;
use crate::{error::ApiError, redaction};

/// Refuses a spec that is redacted, or that has an unusable schedule.
pub(super) async fn check(supervisor: &Supervisor<()>, spec: &ChildSpec) -> Result<(), ApiError> {
    redaction::check(spec).map_err(|it| ApiError::bad_request("bad_spec", it.to_string()))?;

    // A spec that is already stored can be applied again while it is unchanged.
    if let Err(error) = jobs::check_schedule(spec)
        && supervisor.spec(&spec.id).await?.as_deref() != Some(spec)
    {
        return Err(error);
    }
    Ok(())
}
