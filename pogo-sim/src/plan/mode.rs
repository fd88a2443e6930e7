//! The exclusivity modes by which simulation runs are grouped.

use std::{fmt, num::NonZeroU32};

use pogo_core::spec::Exclusivity;

use super::BackendKind;

/// The default exclusivity mode of a simulated cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// A child keeps running during a partition, possibly on both sides.
    Available,
    /// A child runs only on a member that reaches a quorum.
    Quorum,
    /// A child has at most one instance, enforced by a lease.
    Strict,
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 3] = [Self::Available, Self::Quorum, Self::Strict];

    /// Returns the mode of an exclusivity setting.
    pub const fn of(exclusivity: Exclusivity) -> Self {
        match exclusivity {
            Exclusivity::Quorum { .. } => Self::Quorum,
            Exclusivity::Strict => Self::Strict,
            _ => Self::Available,
        }
    }

    /// Returns the name of the mode on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Available => "available",
            Self::Quorum => "quorum",
            Self::Strict => "strict",
        }
    }

    /// Returns whether `backend` supports the mode. Strict mode needs lease-backed locks, which
    /// gossip lacks.
    pub fn is_on(self, backend: BackendKind) -> bool {
        self != Self::Strict || backend != BackendKind::Gossip
    }

    /// Returns the exclusivity setting for a cluster of `nodes` members, with a majority as quorum.
    pub(crate) fn exclusivity(self, nodes: u64) -> Exclusivity {
        match self {
            Self::Available => Exclusivity::Available,
            Self::Strict => Exclusivity::Strict,
            Self::Quorum => {
                let size = u32::try_from(nodes / 2 + 1).ok().and_then(NonZeroU32::new);
                Exclusivity::Quorum { size: size.unwrap_or(NonZeroU32::MIN) }
            }
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
