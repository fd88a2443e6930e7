//! Decodes state, fork and alarm records, and passes them to their child. Only a valid record creates a child's row.

use std::time::Duration;

use crate::{
    history::{Branch, Delivery, Entry, StateSummary},
    id::ChildId,
    node::{
        Event, Node,
        child::{
            AlarmCopy, Child, responses,
            state::{self, FORKED, Received},
        },
        wire::{RecordError, SharedKey},
    },
    record::{Key, Record},
};

/// A member that has just joined reports the unreported forks of this period, which its own join may have caused.
const RECENT: Duration = Duration::from_secs(60);

impl Node {
    pub(super) fn merge_state(&mut self, id: &ChildId, record: &Record) -> Result<(), RecordError> {
        let received = Received::decode(record)?;
        if self.children.get_mut(id).is_none() {
            self.children.entry(id);
        }
        self.with_child(id, |view| responses::on_state_record(view, received));
        Ok(())
    }

    pub(in crate::node) fn merge_summary(&mut self, key: &Key, summary: &StateSummary) {
        let Ok(SharedKey::State(id)) = SharedKey::parse(key) else { return };
        if self.children.get_mut(&id).is_none() {
            if let Err(error) = Entry::of_summary(summary) {
                return self.emit_event(Event::garbage(key, &error));
            }
            self.children.entry(&id);
        }
        self.with_child(&id, |view| responses::on_state_summary(view, summary));
    }

    pub(super) fn merge_alarm(&mut self, id: &ChildId, record: &Record) -> Result<(), RecordError> {
        if self
            .children
            .get(id)
            .and_then(Child::alarm_copy)
            .is_none_or(|it| it.stamp() < record.stamp)
        {
            let alarm = AlarmCopy::decode(record)?;
            self.children.entry(id);
            self.with_child(id, |view| state::replace_alarm_copy(view, Some(alarm)));
        }
        Ok(())
    }

    pub(super) fn merge_fork(
        &mut self,
        id: &ChildId,
        branch: Branch,
        record: &Record,
    ) -> Result<(), RecordError> {
        if let Some(fork) = self.forks.change(id, |it| it.merge(branch, record, self.now.mono))? {
            self.with_child(id, |view| state::on_new_fork(view, &fork));
        }
        Ok(())
    }

    /// Reports a fork that the backend has stored after its recipient has left.
    pub(in crate::node) fn on_fork_sent(&mut self, id: &ChildId, record: &Record) {
        let recipient = Received::decode(record).ok().and_then(|it| it.recipient());
        if recipient.is_some_and(|to| !self.members.is_live(to)) {
            self.report_state_lost(id, "the member that should have received the state is gone");
        }
    }

    /// Reports the forks that the backend has retained while this member was joining.
    pub(in crate::node) fn report_recent_forks(&mut self) {
        let recent = self.forks.losses(&self.children, &self.session).filter(|(_, stamp)| {
            Delivery::of(*stamp) == Delivery::UNREPORTED
                && self.age_of(Delivery::written_at(*stamp), None) < RECENT
        });
        for id in recent.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.report_state_lost(&id, FORKED);
        }
    }
}
