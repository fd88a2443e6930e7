//! The settings that a backend lacks.

use std::fmt;

use super::MembershipError;

/// A result of [`Membership::missing_settings`](super::Membership::missing_settings). `Display` includes the remedy.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum MissingSetting {
    /// A join would fail with this permanent error.
    Join(MembershipError),
    /// The store has no fencing token epoch, which strict children need.
    Epoch,
    /// The member has no listener, which calls between members need.
    Calls,
    /// The store may lose rows in a failover, and the URL does not accept that. Sharded entities need one or the other.
    LosslessRows,
}

impl fmt::Display for MissingSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Join(error) => error.fmt(f),
            Self::Epoch => f.write_str(
                "singletons and strict children need the store's fencing token epoch: if the store is new, add \
                 `new=yes` to the URL for the first start, and otherwise use `pogo epoch`",
            ),
            Self::LosslessRows => f.write_str(
                "sharded entities lose writes if a failover of the database does: add `lossless=yes` to the URL if no \
                 failover can lose a commit, or accept that risk with `accept_lost_rows=yes`",
            ),
            Self::Calls => {
                f.write_str("calls to other members need a listener: set `calls=auto` instead of `calls=no` in each member's URL")
            }
        }
    }
}
