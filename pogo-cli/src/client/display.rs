//! Human-readable formatting of children, members and times.

use std::time::{Duration, SystemTime};

use pogo::{ChildInfo, Status, cluster::MemberView, monitor::Exclusion};
use pogo_http::{
    display::distance,
    folding::ShardedItem,
    status::{UNHEALTHY, unhealthy},
};

use super::app_status;
use crate::text::{printable, printable_name};

/// Formats an RFC 3339 timestamp as a relative time, such as "5 s ago".
pub(super) fn ago(time: &str) -> String {
    let then = humantime::parse_rfc3339_weak(time.trim_end_matches('Z')).ok();
    then.map_or_else(|| time.to_owned(), |then| distance(SystemTime::now(), then))
}

/// Replaces the epoch milliseconds at the start of a history line with a relative time.
pub(super) fn history_line(line: &str) -> String {
    let read = || {
        let (millis, what) = line.split_once(" ms: ")?;
        let then = SystemTime::UNIX_EPOCH + Duration::from_millis(millis.parse().ok()?);
        Some(format!("{}: {what}", distance(SystemTime::now(), then)))
    };
    read().unwrap_or_else(|| line.to_owned())
}

/// Formats a child's status.
pub(super) fn status(child: &ChildInfo) -> String {
    match &child.status {
        Status::Pending { .. } => format!("pending: {}", child.wait_reason().unwrap_or_default()),
        Status::Starting => "starting".to_owned(),
        Status::Running => "running".to_owned(),
        Status::Stopping => "stopping".to_owned(),
        Status::Moving { to } => format!("moving to {to}"),
        Status::Backoff { last } => format!("backoff: {last}"),
        Status::Quarantined { last } => format!("quarantined: {last}"),
        Status::Stuck => "stuck".to_owned(),
        Status::Idle | Status::Paused | _ => child.status.name().to_owned(),
    }
}

/// Formats a member's status, including whether it is cordoned or does not vote.
pub(super) fn member_status(member: &MemberView) -> String {
    let cordoned = if member.forgotten {
        ", forgotten"
    } else if member.probation {
        ", on probation"
    } else if member.cordoned {
        ", cordoned"
    } else {
        ""
    };
    format!("{}{}{cordoned}", member.status, role_suffix(member))
}

/// Formats the application's version and that of Pogo. They are equal for an agent.
pub(super) fn member_version(member: &MemberView) -> String {
    match member.pogo_version.as_ref().filter(|pogo| **pogo != member.version) {
        Some(pogo) if member.version.is_empty() => format!("pogo {pogo}"),
        Some(pogo) => format!("{} (pogo {pogo})", member.version),
        None => member.version.clone(),
    }
}

/// Returns the mark of a member that does not vote, to follow its status.
pub(super) fn role_suffix(member: &MemberView) -> String {
    if member.role == pogo::backend::membership::Role::Voter {
        String::new()
    } else {
        format!(", {}", member.role)
    }
}

/// Formats the reason why a member is not eligible to run a child.
pub(super) fn exclusion(exclusion: &Exclusion) -> String {
    match exclusion {
        Exclusion::Joining => "is joining".to_owned(),
        Exclusion::Draining => "is leaving".to_owned(),
        Exclusion::Cordoned => "is cordoned".to_owned(),
        Exclusion::NonVoter => "does not vote".to_owned(),
        Exclusion::Observer => "has weight 0".to_owned(),
        Exclusion::KindNotOffered => "does not offer the kind".to_owned(),
        Exclusion::LabelMissing { label, value } => format!("lacks the label {label}={value}"),
        Exclusion::NotAllowed { field, value } => format!("does not allow the {field} {value}"),
        _ => "?".to_owned(),
    }
}

/// Column headers of the children table.
pub(super) const CHILD: [&str; 5] = ["ID", "KIND", "MEMBER", "STATUS", "RESTARTS"];

/// Formats a child as a row of the children table.
pub(super) fn child(child: &ChildInfo) -> [String; 5] {
    // The status of a pending child already includes this reason.
    let waits_for =
        child.waits_for.as_ref().filter(|_| !matches!(child.status, Status::Pending { .. }));

    [
        printable_name(child.id.as_str()),
        child.kind.to_string(),
        child.member.as_ref().map_or_default(ToString::to_string),
        match (unhealthy(child), &child.app_status, waits_for) {
            (Some(reason), ..) => format!("{UNHEALTHY}: {reason}"),
            (None, Some(app_status), _) => {
                format!("{} ({})", status(child), app_status::summary(app_status))
            }
            (None, None, Some(reason)) => {
                format!("{} ({})", status(child), printable(reason))
            }
            (None, None, None) => status(child),
        },
        child.restarts.to_string(),
    ]
}

/// Like [`child`], with a note after the status.
pub(super) fn child_with_note(info: &ChildInfo, note: Option<&String>) -> [String; 5] {
    let [id, kind, member, mut status, restarts] = child(info);
    status.extend(note.map(|note| format!(" ({note})")));
    [id, kind, member, status, restarts]
}

/// Formats a sharded kind as one row of the children table.
pub(super) fn sharded_kind(item: &ShardedItem) -> [String; 5] {
    let [id, kind, _, status, restarts] = child_with_note(&item.child, Some(&item.note()));
    let members = match item.shares.len() {
        0 => String::new(),
        1 => "1 member".to_owned(),
        count => format!("{count} members"),
    };
    [id, kind, members, status, restarts]
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn pending_child_shows_only_its_most_specific_reason() {
        let pending = from_value(json!({
            "id": "c", "kind": "k", "restarts": 0, "generation": 1, "labels": {}, "waits_for": "it needs a voter",
            "status": {"state": "pending", "why": {"reason": "no-member-available"}},
        }));
        let pending = pending.unwrap();

        assert_eq!(child(&pending)[3], "pending: it needs a voter");
        assert_eq!(pogo_http::display::note(&pending), "it needs a voter");
    }
}
