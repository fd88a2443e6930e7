//! Classifies a listed child as ready, disrupted or suspended.

use pogo::{ChildInfo, Status};
use pogo_http::status::is_healthy;
use serde_json::Value;

pub(super) fn is_ready(child: &ChildInfo) -> bool {
    is_healthy(child) && !child.outdated
}

/// Returns whether a child is down and expected to be ready soon. One that restarts after a crash is broken instead.
pub(super) fn is_disrupted(child: &ChildInfo) -> bool {
    let is_changing = matches!(
        child.status,
        Status::Pending { .. } | Status::Starting | Status::Stopping | Status::Moving { .. }
    );
    !is_suspended(child) && (child.outdated || (is_changing && !child.failed_recently))
}

pub(super) const fn is_suspended(child: &ChildInfo) -> bool {
    matches!(child.status, Status::Idle | Status::Paused)
}

/// Returns whether the child's application-defined status has `field`.
pub(super) fn reports(child: &ChildInfo, field: &str) -> bool {
    let status = child.app_status.as_ref().and_then(|app_status| app_status.decode::<Value>().ok());
    status.is_some_and(|status| status.get(field).is_some_and(|value| !value.is_null()))
}
