//! Makes the first join, or lists all settings that the application lacks for it.

use tokio::time::timeout;

use super::session::Joiner;
use crate::{
    membership::{MembershipError, MissingSetting, Session},
    runtime::error::StartError,
};

/// What the application needs from its backend.
#[derive(Debug)]
pub(in crate::runtime) struct Requirements {
    /// The result of comparing the application with the backend's capabilities.
    pub(in crate::runtime) unmet: Option<StartError>,
    pub(in crate::runtime) needs_claims: bool,
    /// A member that lacks only a listener still starts, because it may remain alone.
    pub(in crate::runtime) needs_calls: bool,
}

impl Requirements {
    /// Joins, unless a requirement is unmet.
    pub(super) async fn join(&mut self, joiner: &Joiner) -> Result<Session, StartError> {
        if let Some(error) = self.unmet.take() {
            return Err(self.with_others(error.to_string(), joiner).await.unwrap_or(error));
        }

        let result = joiner.first().await;
        if let Err(StartError::Join {
            source: source @ MembershipError::Misconfigured { .. }, ..
        }) = &result
            && let Some(error) = self.with_others(source.to_string(), joiner).await
        {
            return Err(error);
        }

        result
    }

    /// Returns an error that lists `first` and the other missing settings, if there are any.
    async fn with_others(&self, first: String, joiner: &Joiner) -> Option<StartError> {
        let Joiner { membership, join, .. } = joiner;
        let missing = timeout(join.within, membership.missing_settings(join)).await.ok()?;

        let needed = missing.iter().filter(|it| self.needs(it)).map(ToString::to_string);
        let mut problems: Vec<_> = std::iter::once(first).chain(needed).collect();
        problems.dedup();

        (problems.len() > 1)
            .then(|| StartError::MissingSettings { backend: membership.name(), problems })
    }

    const fn needs(&self, setting: &MissingSetting) -> bool {
        match setting {
            MissingSetting::Join(_) => true,
            MissingSetting::Epoch => self.needs_claims,
            MissingSetting::Calls => self.needs_calls,
        }
    }
}
