//! An entity for what the wallet does not do within a minute: it becomes idle, rejects writes, handles alarms and is deleted.

use std::time::Duration;

use pogo::{
    ChildKinds, Exit,
    entity::{Context, Entity, Handlers, Reply},
};
use pogo_sim::kit::{Alarm, Contents, Entities, FaultTest};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Journal {
    entries: Vec<u32>,
    alarms: Vec<Alarm>,
}

/// The rule depends on the state, so an outdated instance rejects the wrong entries. It also rejects some first writes.
const fn rejects(length: usize, entry: u32) -> bool {
    entry % 3 == 1 && length.is_multiple_of(2)
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Journal {
    async fn append(&mut self, entry: u32, cx: &mut Context<Self>) -> Reply<(), ()> {
        let is_rejected = rejects(self.entries.len(), entry);
        self.entries.push(entry);
        if entry.is_multiple_of(3) {
            // This replaces a pending alarm with an earlier or a later one.
            let due = cx.now() + Duration::from_secs((entry % 7).into());
            self.alarms.retain(|(_, handled)| handled.is_some());
            self.alarms.push((due, None));
            cx.set_alarm_at(due);
        }
        if is_rejected { Err(()) } else { Ok(()) }
    }

    async fn delete(&mut self, (): (), cx: &mut Context<Self>) -> Reply<()> {
        cx.delete();
        Ok(())
    }

    async fn entries(&self, (): (), _: &Context<Self>) -> Reply<Vec<u32>> {
        Ok(self.entries.clone())
    }

    pub(crate) fn workload() -> Entities<Self> {
        let contents = |journal: Self| {
            let mut contents = Contents::from(journal.entries);
            contents.alarms = journal.alarms;
            contents
        };
        Entities::new(|it, number| it.write(Self::append, number), contents)
            .reading(|it| it.read(Self::entries, ()), |entries| entries)
            .deleting(|it| it.write(Self::delete, ()))
            .rejecting(|entries, entry| rejects(entries.len(), entry))
            .with(|model| model.max_writes = 25)
    }
}

impl Entity for Journal {
    const KIND: &str = "journal";
    // Some tests use a cluster in which it can fork.
    const CONSISTENCY: pogo::entity::Consistency = pogo::entity::Consistency::Deployment;
    const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
    /// Whether the alarm handler fails.
    type Shared = bool;

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("append", Self::append)
            .write("delete", Self::delete)
            .read("entries", Self::entries)
    }

    async fn alarm(&mut self, cx: &mut Context<Self>) -> Exit {
        if *cx.shared() {
            return Err("the handler is broken".into());
        }
        match self.alarms.last_mut() {
            Some((_, handled @ None)) => *handled = Some(cx.now()),
            // No alarm is pending. The checker reports this entry, which no client has sent.
            _ => self.entries.push(u32::MAX),
        }
        Ok(())
    }
}

#[test]
fn failing_alarm_handler_is_found_without_a_record_of_alarms() {
    let entries = Entities::new(|it, n| it.write(Journal::append, n), |it: Journal| it.entries);
    let test = FaultTest::new(2, || ChildKinds::default().kind(Journal::kind(true)));
    let error = test.clients(entries).run().unwrap_err();
    assert!(error.to_string().contains("an alarm has been due"), "{error}");
}
