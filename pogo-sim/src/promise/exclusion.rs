//! No step of an instance follows a step of its successor, and fencing tokens increase.

use pogo_core::id::FencingToken;

use super::{Instance, UserEvent};

/// The latest instance of a child, and its token.
#[derive(Debug, Default)]
pub struct Succession(Option<(Instance, Option<FencingToken>)>);

impl Succession {
    /// Notes an event that has happened.
    pub fn record(&mut self, event: &UserEvent) {
        if let UserEvent::Started { instance, token, .. } = event {
            self.0 = Some((*instance, *token));
        }
    }

    /// Judges an event before it is recorded.
    ///
    /// # Errors
    /// Describes an overlap of two instances, or a token that has not increased.
    pub fn check(&self, event: &UserEvent) -> Result<(), String> {
        let Some((latest, latest_token)) = self.0 else { return Ok(()) };

        match *event {
            UserEvent::Started { instance, token, .. } => {
                // A restart in the same process keeps the claim.
                let is_kept = token == latest_token && instance.process == latest.process;
                if latest_token.is_none() || token > latest_token || is_kept {
                    return Ok(());
                }
                Err(format!("the token {token:?} follows {latest_token:?}"))
            }
            UserEvent::Stepped(instance)
            | UserEvent::Wrote(instance, _)
            | UserEvent::HandedOver(instance, _)
                if instance != latest =>
            {
                Err(format!("an instance runs after its successor: {instance:?} after {latest:?}"))
            }
            _ => Ok(()),
        }
    }
}
