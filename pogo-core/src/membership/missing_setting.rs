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
}

impl fmt::Display for MissingSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Join(error) => error.fmt(f),
            Self::Epoch => f.write_str(
                "singletons and strict children need the store's fencing token epoch: if the store is new, run \
                 `pogo init --backend URL` or add `new=yes` to the URL for the first start, and otherwise use `pogo epoch`",
            ),
            Self::Calls => {
                f.write_str("calls to other members need a listener: set `calls=auto` instead of `calls=no` in each member's URL")
            }
        }
    }
}
