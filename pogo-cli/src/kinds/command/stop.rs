//! How a program is asked to stop.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The signal that asks a program to stop, and the processes that receive it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stop {
    pub(super) signal: StopSignal,
    pub(super) target: StopTarget,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum StopTarget {
    /// The program and all its descendants.
    #[default]
    All,
    /// Only the program's own process. Descendants that outlive it receive SIGTERM.
    Main,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "&'static str")]
pub(super) enum StopSignal {
    #[default]
    Term,
    Int,
    Quit,
    Hup,
    Usr1,
    Usr2,
    Winch,
}

impl StopSignal {
    const ALL: [Self; 7] =
        [Self::Term, Self::Int, Self::Quit, Self::Hup, Self::Usr1, Self::Usr2, Self::Winch];
}

impl From<StopSignal> for &'static str {
    fn from(signal: StopSignal) -> Self {
        match signal {
            StopSignal::Term => "SIGTERM",
            StopSignal::Int => "SIGINT",
            StopSignal::Quit => "SIGQUIT",
            StopSignal::Hup => "SIGHUP",
            StopSignal::Usr1 => "SIGUSR1",
            StopSignal::Usr2 => "SIGUSR2",
            StopSignal::Winch => "SIGWINCH",
        }
    }
}

impl TryFrom<Value> for StopSignal {
    type Error = String;

    /// Accepts only names, because signal numbers differ between the members' systems.
    fn try_from(given: Value) -> Result<Self, String> {
        let name = given.as_str().unwrap_or_default().trim().to_ascii_uppercase();
        let name = if name.starts_with("SIG") { name } else { format!("SIG{name}") };
        Self::ALL.into_iter().find(|it| <&str>::from(*it) == name).ok_or_else(|| {
            let names = Self::ALL.map(<&str>::from).join(", ");
            format!("invalid `stop_signal` {given}, expected one of {names}")
        })
    }
}

#[cfg(unix)]
impl From<StopSignal> for rustix::process::Signal {
    fn from(signal: StopSignal) -> Self {
        match signal {
            StopSignal::Term => Self::TERM,
            StopSignal::Int => Self::INT,
            StopSignal::Quit => Self::QUIT,
            StopSignal::Hup => Self::HUP,
            StopSignal::Usr1 => Self::USR1,
            StopSignal::Usr2 => Self::USR2,
            StopSignal::Winch => Self::WINCH,
        }
    }
}
