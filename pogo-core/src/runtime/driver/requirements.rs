//! Makes the first join, or lists all settings that the application lacks for it.

use tokio::time::timeout;

use super::session::Joiner;
use crate::{
    JOIN_LOG,
    membership::{MembershipError, MissingSetting, NameChoice, Session},
    runtime::error::StartError,
};

/// What the application needs from its backend.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Requirements {
    /// The result of comparing the application with the backend's capabilities.
    pub(in crate::runtime) unmet: Option<StartError>,
    pub(in crate::runtime) needs_claims: bool,
    /// A member that lacks only a listener still starts, because it may remain alone.
    pub(in crate::runtime) needs_calls: bool,
    /// Whether the member has only a default name, which it gives up if a live member has it.
    pub(in crate::runtime) may_change_name: bool,
}

impl Requirements {
    /// Joins, unless a requirement is unmet.
    pub(super) async fn join(&mut self, joiner: &mut Joiner) -> Result<Session, StartError> {
        if let Some(error) = self.unmet.take() {
            let missing = self.missing(joiner).await;
            return Err(list(Some(error.to_string()), &missing, joiner).unwrap_or(error));
        }

        let mut result = joiner.first().await;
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

    const fn needs(&self, setting: &MissingSetting) -> bool {
        match setting {
            MissingSetting::Join(_) => true,
            MissingSetting::Epoch => self.needs_claims,
            MissingSetting::Calls => self.needs_calls,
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
