//! Environment variables with which an operator turns off a safe default.

use std::env;

use pogo_core::membership::Capabilities;

use super::user_input::plain;

/// A protection that an operator can turn off by setting a variable to `yes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Waiver {
    /// Lifts the refusals that protect stored state.
    Loss,
    /// Trusts every client and peer on loopback, whichever user runs it.
    LocalClients,
}

impl Waiver {
    /// Returns the name of the environment variable.
    pub const fn variable(self) -> &'static str {
        match self {
            Self::Loss => "POGO_ACCEPT_LOSS",
            Self::LocalClients => "POGO_ACCEPT_LOCAL_CLIENTS",
        }
    }

    /// Returns whether the variable is `yes`, `true` or `1`. Any other value keeps the protection.
    pub fn is_given(self) -> bool {
        env::var(self.variable()).is_ok_and(|value| is_yes(&value))
    }

    /// Returns whether the waiver applies to a backend. The choice in its URL, if any, overrides the environment.
    pub fn applies(self, in_url: Option<bool>) -> bool {
        in_url.unwrap_or_else(|| self.is_given())
    }
}

/// Returns whether the operator has given [`Waiver::Loss`]. The URL of `backend` overrides the environment.
pub fn is_loss_accepted(backend: &Capabilities) -> bool {
    Waiver::Loss.applies(backend.accepts_loss)
}

fn is_yes(value: &str) -> bool {
    ["yes", "true", "1"].iter().any(|word| plain(value).eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_yes_turns_off_a_protection() {
        for value in ["yes", "YES", " \"yes\"\r\n", "true", "1"] {
            assert!(is_yes(value), "{value:?}");
        }
        for value in ["", "no", "false", "0", "yes please"] {
            assert!(!is_yes(value), "{value:?}");
        }
    }
}
