//! Replaces the state of a child with a real supervisor (R41).

use pogo_core::id::{ChildId, MemberName};
use pogo_runtime::{Supervisor, internal};

use super::{World, children::write_state};
use crate::{observation::Observation, promise::UserEvent};

impl World {
    pub(super) fn set_state(&mut self, via: &MemberName, child: ChildId) {
        let Some(host) = self.synced_from(via) else { return };
        self.replaced.insert(child.clone());
        self.exported += 1;
        let state = self.exported;
        self.show(&child, UserEvent::Replacing(state));

        let id = child.clone();
        let set = async move |member: Supervisor<()>| {
            internal::set_raw_state(&member, &id, write_state(state)).await
        };
        self.run_task(&host, set, move |world, result| {
            let Ok(replaced) = result else { return };
            if replaced.fork.is_some() {
                world.observe(&Observation::Retained);
            }
            world.show(&child, UserEvent::Replaced(state));
        });
    }
}
