//! Faults that follow an event, instead of occurring at a fixed time.

use std::{fmt, time::Duration};

use super::{PlanError, millis, op::Words};

/// An event of a child that can trigger a fault of its member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trigger {
    /// An instance starts.
    Start,
    /// A checkpoint is acknowledged.
    Checkpoint,
    /// An instance ends, so that its member is about to store its state and release the child.
    Exit,
    /// A child waits for its operator, because its checkpoint is missing.
    Wait,
}

impl Trigger {
    pub(crate) const ALL: [Self; 4] = [Self::Start, Self::Checkpoint, Self::Exit, Self::Wait];

    const fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Checkpoint => "checkpoint",
            Self::Exit => "exit",
            Self::Wait => "wait",
        }
    }
}

/// A fault of the member on which an event occurs next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TriggeredFault {
    pub(crate) trigger: Trigger,
    /// The time from the event to the fault.
    pub(crate) delay: Duration,
    /// How long the process is paused. With `None`, it crashes and is restarted.
    pub(crate) pause: Option<Duration>,
}

impl fmt::Display for TriggeredFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ", self.trigger.name(), millis(self.delay))?;
        match self.pause {
            Some(lasts) => write!(f, "pause {}", millis(lasts)),
            None => f.write_str("crash"),
        }
    }
}

impl TriggeredFault {
    /// Parses the words that follow `after`.
    pub(super) fn read(words: &mut Words<'_>) -> Result<Self, PlanError> {
        let name = words.next()?;
        let trigger = Trigger::ALL.into_iter().find(|trigger| trigger.name() == name);
        let trigger = trigger.ok_or_else(|| PlanError::word(name))?;

        let delay = words.millis()?;
        let pause = match words.next()? {
            "pause" => Some(words.millis()?),
            "crash" => None,
            other => return Err(PlanError::word(other)),
        };
        Ok(Self { trigger, delay, pause })
    }
}
