//! Makes the first join, or lists all settings that the application lacks for it.

use pogo_core::membership::{MembershipError, MissingSetting, NameChoice, Session};
use tokio::time::timeout;

use super::session::Joiner;
use crate::{JOIN_LOG, error::StartError};

/// What the application needs from its backend.
#[derive(Debug, Default)]
pub(crate) struct Requirements {
    /// The result of comparing the application with the backend's capabilities.
    pub(crate) unmet: Option<StartError>,
    pub(crate) needs_claims: bool,
    /// A member that lacks only a listener still starts, because it may remain alone.
    pub(crate) needs_calls: bool,
    /// Whether the member has only a default name, which it gives up if a live member has it.
    pub(crate) may_change_name: bool,
}

impl Requirements {
    /// Joins, unless a requirement is unmet.
    pub(super) async fn join(&mut self, joiner: &mut Joiner) -> Result<Session, StartError> {
        if let Some(error) = self.unmet.take() {
            let missing = self.missing(joiner).await;
            return Err(list(Some(error.to_string()), &missing, joiner).unwrap_or(error));
        }

        // A rejoin keeps its name, so only this attempt may give it up.
        let mut attempt = joiner.clone();
        if self.may_change_name
            && let NameChoice::Exactly(name) = &joiner.join.name
        {
            attempt.join.name = NameChoice::Preferred(name.clone());
        }

        let mut result = attempt.first().await;
        if let Err(StartError::Join { source: MembershipError::NameTaken { name }, .. }) = &result
            && self.may_change_name
        {
            tracing::info!(target: JOIN_LOG, %name, "a live member has this host's name; adding a suffix");
            joiner.join.name = NameChoice::Suffixed(name.clone());
            result = joiner.first().await;
        }

        if let Err(StartError::Join {
            source: source @ MembershipError::Misconfigured { .. }, ..
        }) = &result
            && let Some(error) = list(Some(source.to_string()), &self.missing(joiner).await, joiner)
        {
            return Err(error);
        }

        result
    }

    /// Returns the settings that the application needs and the URL lacks.
    async fn missing(&self, joiner: &Joiner) -> Vec<MissingSetting> {
        let Joiner { membership, join, .. } = joiner;
        let missing = timeout(join.within, membership.missing_settings(join)).await;

        missing.into_iter().flatten().filter(|setting| self.needs(setting)).collect()
    }

    #[expect(clippy::match_same_arms, reason = "clippy reports a new variant in the wildcard")]
    const fn needs(&self, setting: &MissingSetting) -> bool {
        match setting {
            MissingSetting::Join(_) => true,
            MissingSetting::Epoch => self.needs_claims,
            MissingSetting::Calls => self.needs_calls,
            _ => true,
        }
    }
}

/// Returns an error that lists `first` and the `missing` settings, if these are several problems.
fn list(first: Option<String>, missing: &[MissingSetting], joiner: &Joiner) -> Option<StartError> {
    let mut problems: Vec<_> =
        first.into_iter().chain(missing.iter().map(ToString::to_string)).collect();
    problems.dedup();

    let backend = joiner.membership.name();
    (problems.len() > 1).then_some(StartError::MissingSettings { backend, problems })
}
