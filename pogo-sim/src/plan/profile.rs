//! The families of plans whose runs are judged by the promises.

use std::{fmt, str::FromStr};

use super::{BackendKind, PlanError};

/// A family of random plans. Each satisfies the preconditions of its promises, so no violation has an excuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Profile {
    /// Singletons with default placement, on a backend that keeps its data.
    Core,
    /// The same with groups, a load bound or a limit on starts.
    Placement,
    /// Children in available mode, on a backend that keeps its data.
    Available,
    /// A store that loses its data, while at least one member survives.
    DataLoss,
}

impl Profile {
    /// All profiles.
    pub const ALL: [Self; 4] = [Self::Core, Self::Placement, Self::Available, Self::DataLoss];

    /// Returns the name of the profile in a plan and on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Core => "core",
            Self::Placement => "placement",
            Self::Available => "available",
            Self::DataLoss => "data-loss",
        }
    }

    /// Returns whether the profile has plans for `backend`.
    pub fn is_on(self, backend: BackendKind) -> bool {
        self != Self::DataLoss || backend == BackendKind::Store
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Profile {
    type Err = PlanError;

    fn from_str(text: &str) -> Result<Self, PlanError> {
        let found = Self::ALL.into_iter().find(|profile| profile.name() == text);
        found.ok_or_else(|| PlanError::word(text))
    }
}
