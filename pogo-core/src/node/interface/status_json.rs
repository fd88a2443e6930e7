//! The serialized form of [`Status`], in which an idle or paused child has the state `stopping`.

use serde::{Deserialize, Serialize};

use crate::{
    id::MemberName,
    node::{PendingReason, Status, wire::Suspension},
};

#[derive(Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub(in crate::node) enum StatusJson {
    Pending {
        why: PendingReason,
    },
    Starting,
    Running,
    Stopping {
        #[serde(skip_serializing_if = "Option::is_none")]
        suspended: Option<Suspension>,
    },
    Moving {
        to: MemberName,
    },
    Backoff {
        last: String,
    },
    Quarantined {
        last: String,
    },
    Stuck,
}

impl Status {
    pub(in crate::node) const fn suspended(suspension: Suspension) -> Self {
        match suspension {
            Suspension::Idle => Self::Idle,
            Suspension::Paused => Self::Paused,
        }
    }
}

impl From<Status> for StatusJson {
    fn from(status: Status) -> Self {
        match status {
            Status::Pending { why } => Self::Pending { why },
            Status::Starting => Self::Starting,
            Status::Running => Self::Running,
            Status::Moving { to } => Self::Moving { to },
            Status::Backoff { last } => Self::Backoff { last },
            Status::Quarantined { last } => Self::Quarantined { last },
            Status::Stuck => Self::Stuck,
            Status::Stopping => Self::Stopping { suspended: None },
            Status::Idle => Self::Stopping { suspended: Some(Suspension::Idle) },
            Status::Paused => Self::Stopping { suspended: Some(Suspension::Paused) },
        }
    }
}

impl From<StatusJson> for Status {
    fn from(status: StatusJson) -> Self {
        match status {
            StatusJson::Pending { why } => Self::Pending { why },
            StatusJson::Starting => Self::Starting,
            StatusJson::Running => Self::Running,
            StatusJson::Moving { to } => Self::Moving { to },
            StatusJson::Backoff { last } => Self::Backoff { last },
            StatusJson::Quarantined { last } => Self::Quarantined { last },
            StatusJson::Stuck => Self::Stuck,
            StatusJson::Stopping { suspended } => suspended.map_or(Self::Stopping, Self::suspended),
        }
    }
}
