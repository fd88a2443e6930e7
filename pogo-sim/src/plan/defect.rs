//! The ways in which a member can be unable to run a child.

use std::{fmt, str::FromStr};

use super::PlanError;

/// The reason why a simulated member cannot run a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Defect {
    /// The member does not accept the child's arguments, which a check detects.
    Args,
    /// A run fails if it inherits state, because it cannot decode that state.
    State,
    /// Every run fails before it is ready, for a reason unknown to the supervisor.
    Start,
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Args => "args",
            Self::State => "state",
            Self::Start => "start",
        })
    }
}

impl FromStr for Defect {
    type Err = PlanError;

    fn from_str(text: &str) -> Result<Self, PlanError> {
        match text {
            "args" => Ok(Self::Args),
            "state" => Ok(Self::State),
            "start" => Ok(Self::Start),
            _ => Err(PlanError::word(text)),
        }
    }
}
