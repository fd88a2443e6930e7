//! A test member whose feed is read only on request.

use futures_util::StreamExt;
use pogo_core::membership::Session;
use tokio::time::timeout;

use crate::{
    case_environment::World,
    failure::{Failure, Outcome},
    member::Member,
    member_view::Model,
};

/// A member that stops reading its feed at the first event that satisfies a condition.
pub(crate) struct Stepper {
    pub(crate) session: Session,
    model: Model,
}

impl Stepper {
    pub(crate) async fn join(world: &World, name: &str) -> Outcome<Self> {
        let session = world.unread_session(name).await?;
        let mut reader = Self { model: Model::new(session.me.clone()), session };
        reader.read_until(world, "its first snapshot", |_| true).await?;
        Ok(reader)
    }

    pub(crate) async fn read_until(
        &mut self,
        world: &World,
        what: &str,
        condition: impl Fn(&Model) -> bool,
    ) -> Outcome<&Model> {
        while !(self.model.is_synced() && condition(&self.model)) {
            let event = timeout(world.step_timeout(), self.session.events.next()).await;
            let Ok(Some(event)) = event else {
                return Err(Failure::new(format!(
                    "the feed lacks {what}: {}",
                    self.model.describe()
                )));
            };
            self.model.take(event, &world.truth);
        }
        Ok(&self.model)
    }

    /// Reads the rest of the feed in the background.
    pub(crate) fn resume(self, world: &World) -> Member {
        Member::with_model(world, self.session, self.model)
    }
}
