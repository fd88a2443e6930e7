//! An operator's request to drop or cancel an item. It runs no handler.

use pogo_core::runtime::ReplyTo;

use super::Runner;
use crate::{
    Response,
    commits::{Basis, Origin},
    json::null,
    pending::Place,
};

impl Runner<'_> {
    /// Changes only the draft. The relay interrupts the item's attempt once that is stored.
    pub(super) fn on_drop(&mut self, place: Place, to: ReplyTo<Response>) {
        let now = self.now();
        self.commits.draft.expire(now);
        let generations = self.senders.as_mut().map(|it| &mut it.generations);
        let response = match self.commits.draft.drop_item(place, generations) {
            Ok(true) => {
                self.commits.mark_dirty(Origin::Client);
                Response::Ok(null())
            }
            Ok(false) => Response::Missing,
            Err(failure) => Response::NotApplied(failure),
        };
        self.commits.reply(to, response, Basis::Draft, None);
    }
}
