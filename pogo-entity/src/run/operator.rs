//! An operator's request to drop, cancel or retry an item. It runs no handler.

use pogo_runtime::ReplyTo;

use super::Runner;
use crate::{
    Response,
    commits::{Basis, Origin},
    error::Failure,
    json::null,
    pending::Place,
};

impl Runner<'_> {
    /// Changes only the draft. The relay interrupts the item's attempt once that is stored.
    pub(super) fn on_drop(&mut self, place: Place, to: ReplyTo<Response>) {
        let now = self.now();
        self.expire_records(now);

        let generations = self.senders.as_mut().map(|senders| &mut senders.generations);
        let result = self.commits.draft.drop_item(place, generations);
        self.reply_to_operator(result, to);
    }

    pub(super) fn on_retry(&mut self, place: Place, to: ReplyTo<Response>) {
        let result = self.commits.draft.retry_item(place, || self.ids.issue(self.child));
        self.reply_to_operator(result, to);
    }

    /// `result` tells whether the item was found.
    fn reply_to_operator(&mut self, result: Result<bool, Failure>, to: ReplyTo<Response>) {
        let response = match result {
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
