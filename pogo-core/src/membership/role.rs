//! The part that a member plays in quorums and in replication (R17).

use serde::{Deserialize, Serialize};

use super::MemberMetadata;
use crate::id::Kind;

/// Whether a member counts towards quorums, and whether it runs children.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Role {
    /// The member counts towards quorums, and can run any child.
    #[default]
    Voter,
    /// The member counts towards no quorum, and runs no quorum children.
    NonVoter,
    /// A non-voter that runs nothing, and whose copy of a record does not make that record durable.
    Client,
}

impl Role {
    /// The extra kind names that carry a role. Every backend delivers them together with the member itself.
    const MARKERS: [(Self, &str); 2] =
        [(Self::NonVoter, "@role:non-voter"), (Self::Client, "@role:client")];

    pub(crate) fn of_marker(kind: &Kind) -> Option<Self> {
        Self::MARKERS.into_iter().find(|(_, name)| *name == kind.as_str()).map(|(role, _)| role)
    }
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Voter => "voter",
            Self::NonVoter => "non-voter",
            Self::Client => "client",
        })
    }
}

impl MemberMetadata {
    /// Returns the member's role.
    pub fn role(&self) -> Role {
        // The markers sort before every name that begins with a letter.
        let mut candidates = self.kinds.iter().take_while(|it| it.as_str() < "A");
        candidates.find_map(Role::of_marker).unwrap_or_default()
    }

    /// Sets the member's role. Call this after setting `kinds`. A client also gets the weight 0.
    pub fn set_role(&mut self, role: Role) {
        self.kinds.retain(|it| Role::of_marker(it).is_none());
        let marker = Role::MARKERS.into_iter().find(|(it, _)| *it == role);
        self.kinds.extend(marker.and_then(|(_, name)| Kind::new(name).ok()));
        if role == Role::Client {
            self.weight = 0;
        }
    }
}
