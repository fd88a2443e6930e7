//! Injects bugs into a session's event stream.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{Stream, StreamExt, stream};
use pogo_core::{
    id::{Incarnation, MemberId, MemberName},
    membership::{DownReason, Event, Health, MemberInfo, MemberMetadata, OwnedUpdate},
    record::{Key, Record},
};
use tokio::time::Instant;

use super::Flaw;

type Events = Pin<Box<dyn Stream<Item = Event> + Send>>;

/// What a session has read from its feed.
#[derive(Debug, Default)]
pub(super) struct Cache {
    pub(super) records: BTreeMap<Key, Record>,
    pub(super) members: BTreeMap<MemberName, MemberId>,
    pub(super) has_seen_a_failure: bool,
    pub(super) is_evicted: bool,
}

impl Cache {
    fn apply(&mut self, event: &Event) {
        self.has_seen_a_failure |= matches!(event, Event::MemberDown(_, DownReason::Failed));
        self.is_evicted |= *event == Event::Evicted;

        if let Event::Shared(records) = event {
            self.records.extend(records.iter().cloned());
        } else if let Event::MemberUp(info) = event {
            self.members.insert(info.id.name.clone(), info.id.clone());
        }
    }
}

/// Wraps the events of `me` so that they exhibit `flaw`.
pub(super) fn with(
    flaw: Option<Flaw>,
    me: MemberId,
    events: Events,
    cache: Arc<Mutex<Cache>>,
) -> Events {
    let mut teller = Spoiler {
        flaw,
        me,
        told: 0,
        snapshots: 0,
        in_snapshot: false,
        others: vec![],
        joined: Instant::now(),
    };
    let told = events
        .map(move |event| {
            cache.lock().unwrap().apply(&event);
            stream::iter(teller.spoil(event))
        })
        .flatten();
    match flaw {
        Some(Flaw::ReportsFailuresLate) => told.then(late).boxed(),
        Some(Flaw::HidesEvictions) => told.chain(stream::pending()).boxed(),
        _ => told.boxed(),
    }
}

async fn late(event: Event) -> Event {
    if matches!(event, Event::MemberDown(..)) {
        tokio::time::timeout_at(
            Instant::now() + Duration::from_secs(3),
            std::future::pending::<()>(),
        )
        .await
        .unwrap_err();
    }
    event
}

struct Spoiler {
    flaw: Option<Flaw>,
    me: MemberId,
    told: usize,
    snapshots: usize,
    in_snapshot: bool,
    others: Vec<MemberInfo>,
    joined: Instant,
}

impl Spoiler {
    fn spoil(&mut self, event: Event) -> Vec<Event> {
        self.told += 1;
        if let Event::Reset { .. } = event {
            self.snapshots += 1;
            self.in_snapshot = true;
        } else if event == Event::Synced {
            self.in_snapshot = false;
        } else if let Event::MemberUp(info) = &event
            && info.id != self.me
        {
            self.others.push(info.clone());
        }
        match (self.flaw, event) {
            (Some(Flaw::SplitsBatches), Event::Owned(id, updates)) => {
                updates.into_iter().map(|update| Event::Owned(id.clone(), vec![update])).collect()
            }
            (Some(Flaw::SubscribesAfterItsSnapshot), Event::Shared(_))
                if !self.in_snapshot && Instant::now() == self.joined =>
            {
                vec![]
            }
            (Some(Flaw::StaysReadOnly), Event::Synced) => {
                vec![Event::Synced, Event::ReadOnly(true)]
            }
            (Some(flaw), event) => self.spoil_by(flaw, event),
            (None, event) => vec![event],
        }
    }

    fn spoil_by(&self, flaw: Flaw, mut event: Event) -> Vec<Event> {
        match (flaw, &mut event) {
            (Flaw::HidesItself, Event::MemberUp(info)) if info.id == self.me => return vec![],
            (Flaw::LosesMetadata, Event::MemberUp(info)) => {
                info.metadata = Arc::new(MemberMetadata::default());
            }
            (Flaw::CallsALeaveAFailure, Event::MemberDown(_, reason)) => {
                *reason = DownReason::Failed;
            }
            (Flaw::DuplicatesMemberDown, Event::MemberDown(..))
            | (Flaw::DuplicatesWrites, Event::Shared(_)) => return vec![event.clone(), event],
            (
                Flaw::RepeatsIncarnations,
                Event::MemberUp(MemberInfo { id, .. })
                | Event::MemberDown(id, _)
                | Event::Owned(id, _),
            ) => {
                id.incarnation = Incarnation::new(1);
            }
            (Flaw::HidesEvictions, Event::Evicted)
            | (Flaw::HidesFreedClaims, Event::ClaimFree(_))
            | (Flaw::HidesCollections, Event::SharedGone(_))
            | (Flaw::HidesOutages, Event::Health(_))
            | (Flaw::StartsWithoutReset, Event::Reset { .. }) => return vec![],
            (Flaw::SnapshotsNoReports, Event::Owned(..)) if self.in_snapshot => return vec![],
            (Flaw::SnapshotsHistory, Event::Owned(..)) if self.in_snapshot => {
                return vec![event; 50];
            }
            (Flaw::LosesEvents, Event::Shared(_) | Event::Owned(..))
                if self.told.is_multiple_of(10) =>
            {
                return vec![];
            }
            (Flaw::LeavesOutOfSnapshots, Event::MemberUp(info))
                if self.snapshots > 1 && info.id != self.me =>
            {
                return vec![];
            }
            (Flaw::HidesRollbacks, Event::Reset { rolled_back }) => *rolled_back = false,
            (Flaw::KillsTheLiving, Event::Owned(id, _)) if !self.in_snapshot => {
                let down = Event::MemberDown(id.clone(), DownReason::Failed);
                return vec![event, down];
            }
            (Flaw::KillsAllAfterAnOutage, Event::Health(Health::Healthy)) => {
                let down =
                    |info: &MemberInfo| Event::MemberDown(info.id.clone(), DownReason::Failed);
                return self.others.iter().map(down).chain([event]).collect();
            }
            (Flaw::EchoesOwnRecords, Event::Owned(..)) => {
                let update = OwnedUpdate { key: Key::new("r"), value: None };
                return vec![event, Event::Owned(self.me.clone(), vec![update])];
            }
            (Flaw::EmitsAfterEviction, Event::Evicted) => return vec![event, Event::Synced],
            _ => {}
        }
        vec![event]
    }
}
