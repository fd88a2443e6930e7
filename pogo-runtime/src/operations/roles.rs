//! Decides which children are internal: Pogo starts them to serve one of the application's kinds.

use std::collections::BTreeSet;

use pogo_core::{
    id::{ChildId, Kind},
    node::{MemberView, features::sets::POLLER_SUFFIX},
    shard,
};

/// The job of an internal child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It decides where some entities of a sharded kind run.
    Shard,
    /// It runs the query of `tasks_from` or `declare_from`.
    Poller,
}

/// Recognizes internal children by their kinds.
///
/// An application may name its own job `mailing.list`. Such a kind is a poller's only if a member runs the kind `mailing`.
#[derive(Debug, Clone, Default)]
pub struct Roles {
    offered: BTreeSet<String>,
}

impl Roles {
    /// Returns the roles in a cluster with these members.
    pub fn new(members: &[MemberView]) -> Self {
        let mut roles = Self::default();
        for member in members {
            roles.add_member(member);
        }
        roles
    }

    /// Adds the kinds that `member` runs.
    pub fn add_member(&mut self, member: &MemberView) {
        self.offered.extend(member.kinds.iter().map(ToString::to_string));
    }

    /// Returns the role of the children of `kind`, or `None` if they are the application's own.
    pub fn of(&self, kind: &Kind) -> Option<Role> {
        if shard::entity_kind(kind).is_some() {
            return Some(Role::Shard);
        }

        let polled = kind.as_str().strip_suffix(POLLER_SUFFIX)?;
        self.offered.contains(polled).then_some(Role::Poller)
    }
}

/// Splits the health report of a shard, such as `"cart/ada": disk full`, into the entity and its reason.
///
/// Returns `None` if the report names no entity, as the warning about a large state does not.
pub fn unhealthy_entity(report: &str) -> Option<(ChildId, &str)> {
    let mut rest = report.strip_prefix('"')?.chars();
    let mut id = String::new();

    // The id has the escapes of `Debug`. It contains no control characters.
    loop {
        match rest.next()? {
            '"' => return Some((id.parse().ok()?, rest.as_str().strip_prefix(": ")?)),
            '\\' if rest.as_str().starts_with("u{") => {
                let (digits, after) = rest.as_str().strip_prefix("u{")?.split_once('}')?;
                id.push(char::from_u32(u32::from_str_radix(digits, 16).ok()?)?);
                rest = after.chars();
            }
            '\\' => id.push(rest.next()?),
            other => id.push(other),
        }
    }
}
