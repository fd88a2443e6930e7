//! The loop of an entity's child: it takes one request, alarm or result at a time, and runs its handler on a draft.

mod alarm;
mod condition;
mod containment;
mod events;
mod messages;
mod operator;
mod requests;
mod results;
mod turn;

use std::{hash::Hash, panic::catch_unwind, pin::pin, sync::Arc};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::ChildId,
    mutant::is_mutated,
    node::StopReason,
    spec::{ChildSpec, Handover, Restart},
};
use pogo_runtime::{
    ChildError, Exit, ReplyTo, StateError,
    internal::{self, sharding},
};
use xxhash_rust::xxh3::Xxh3Default;

use self::{
    condition::Condition,
    events::{Event, Events},
    messages::Senders,
};
use crate::{
    Response, Stored,
    commits::{Commits, Origin},
    kind::{EntityChild, Instance, Kind, Settings},
    meter::Meter,
    protocol::channel::UniqueId,
    relay::Relay,
    stored::Contents,
    time::Time,
    watch::waiters::{Wait, Waiters},
};

tokio::task_local! {
    /// The entity whose handlers run on this task.
    pub(crate) static CURRENT: ChildId;
}

/// The checkpoint that a run begins with.
type Inherited = Option<Box<Stored<()>>>;

struct Runner<'a> {
    kind: &'a Arc<dyn Kind>,
    settings: &'static Settings,
    child: &'a EntityChild,
    commits: Commits,
    /// The state of the draft, if it is decoded. Each turn takes it, so a failed turn leaves no trace.
    decoded: Option<Box<dyn Instance>>,
    /// Whether the inherited state had fields that this release does not know.
    has_unknown_fields: bool,
    ids: Ids,
    /// `None` until a sender contacts this run.
    senders: Option<Box<Senders>>,
    condition: Condition,
}

/// The source of one run's unique ids.
struct Ids {
    issued: u64,
}

impl Ids {
    fn issue(&mut self, child: &EntityChild) -> UniqueId {
        self.issued += 1;

        let mut hasher = Xxh3Default::new();
        // The boot id is random, and the id of a run is unique within its process.
        let boot = child.supervisor().ok().and_then(|member| internal::boot(&member));
        let mask = if is_mutated("homes share run ids") { u64::MAX >> 1 } else { u64::MAX };
        (boot, child.run().get() & mask, self.issued).hash(&mut hasher);
        UniqueId(hasher.digest128())
    }
}

/// Returns the future of one run. It is boxed, so that this crate compiles it, and not the application's.
pub(crate) fn start(
    kind: Arc<dyn Kind>,
    child: EntityChild,
    inherited: Result<Inherited, StateError>,
) -> BoxFuture<'static, Exit> {
    match inherited {
        Ok(stored) => Box::pin(run(kind, child, stored)),
        Err(error) => Box::pin(async { Err(error.into()) }),
    }
}

/// The start and the end are boxed, because every waiting entity would pay for their size.
async fn run(kind: Arc<dyn Kind>, child: EntityChild, stored: Inherited) -> Exit {
    let mut runner = Box::pin(Runner::load(&kind, &child, stored)).await?;
    runner.check_spec();
    runner.date_effects();
    runner.publish_condition();

    child.ready();
    runner.commits.dispatch_if_stored();

    CURRENT.scope(child.id().clone(), runner.serve()).await?;
    Box::pin(runner.finish()).await
}

impl<'a> Runner<'a> {
    async fn load(
        kind: &'a Arc<dyn Kind>,
        child: &'a EntityChild,
        stored: Inherited,
    ) -> Result<Self, ChildError> {
        if child.spec().handover == Handover::StartFirst
            || child.spec().restart == Restart::Temporary
        {
            return Err(
                "an entity cannot be start-first or temporary, because it would lose writes".into(),
            );
        }

        let wake = if stored.is_some() {
            sharding::first_alarm(child).await?.map(Time::from)
        } else {
            None
        };
        let mut stored = stored.map_or_else(|| Stored::new(Contents::EMPTY), |boxed| *boxed);
        if stored.is_bare {
            // A handover would be deleted as soon as this run is ready.
            stored.contents.alarm = wake;
            child.checkpoint(&stored.contents).await?;
        }

        if is_mutated("restart drops the keys") {
            stored.contents.keys = Contents::EMPTY.keys;
        }
        stored.contents.tickets.open(child.now().into());

        let settings = kind.settings();
        for field in &stored.unknown_fields {
            kind.warnings().unknown_field(settings.kind, child.id(), field);
        }

        let relay = Relay::new(Arc::clone(kind), child.clone());
        let labels = kind.table().labels().into_iter();
        let meter = Meter::new(internal::meter_entity(
            &child.supervisor()?,
            settings.kind,
            labels,
            child.id().clone(),
        ));

        Ok(Self {
            kind,
            settings,
            child,
            commits: Commits::new(child.clone(), settings, stored.contents, wake, relay, meter),
            decoded: None,
            has_unknown_fields: !stored.unknown_fields.is_empty(),
            ids: Ids { issued: 0 },
            senders: None,
            condition: Condition::new(),
        })
    }

    /// Warns if this release would create the entity with other labels or another placement.
    fn check_spec(&self) {
        if sharding::is_hosted(self.child) {
            return;
        }

        let actual = self.child.spec();
        let plain = ChildSpec::of_kind(actual.id.clone(), actual.kind.clone(), actual.args.clone());
        let configure = self.settings.configure;
        // The function may parse a name that it does not expect.
        let Ok(wanted) = catch_unwind(|| configure(plain)) else { return };

        if wanted.labels != actual.labels || wanted.placement != actual.placement {
            self.kind.warnings().outdated_spec(self.settings.kind, &actual.id);
        }
    }

    /// Starts the age of the effects that have no start time. That time is stored at once, or each move would reset it.
    fn date_effects(&mut self) {
        let now = self.now();
        let Some(dated) = crate::older_data::with_start_times(&self.commits.draft.outbox, now)
        else {
            return;
        };

        let draft = &mut *self.commits.draft;
        if draft.reserve(dated.bytes() - draft.outbox.bytes()).is_ok() {
            draft.outbox = dated;
            self.commits.mark_dirty(Origin::Entity);
        }
    }

    fn now(&self) -> Time {
        self.child.now().into()
    }

    /// Removes the expired keys and tickets from the draft.
    fn expire_records(&mut self, now: Time) {
        self.commits.draft.expire(now, self.settings.key_lifetime);
    }

    async fn serve(&mut self) -> Exit {
        let mut events = Events::new(self.child);
        loop {
            if self.commits.is_full() {
                // Further requests stay in the mailbox, which is bounded.
                self.commits.flush().await?;
                self.publish_condition();
            }

            events.recheck_at(self.condition.next_expiry());
            let is_sending = !self.commits.draft.outbox.is_empty()
                || !self.commits.stored.outbox.is_empty()
                || self.commits.relay.has_channels();
            let reports = is_sending.then(|| self.commits.relay.reports());

            // Every waiting entity would pay for the size of an event and its turn, unless both are boxed before the next wait.
            let turn = {
                let next = self.commits.until_reset(pin!(events.next(reports))).await?;
                if matches!(next, Some(Event::Stop)) {
                    return Ok(());
                }
                Box::pin(self.on_event(next))
            };
            turn.await?;
            self.publish_condition();
        }
    }

    /// Stores the last changes, and waits for the stop.
    async fn finish(&mut self) -> Exit {
        self.commits.flush().await?;
        if let Some(waiters) = &mut self.commits.waiters {
            // The watching members then turn to the next run.
            waiters.wake();
        }

        let reason = self.child.stopping().await;
        if matches!(
            reason,
            StopReason::Moving { .. } | StopReason::Draining | StopReason::SupervisorStopped
        ) {
            self.hand_over_harmless();
            self.commits.flush().await?;
        } else if reason == StopReason::Idle && self.commits.stored.is_vacant(|| self.now()) {
            self.child.finished();
        }

        Ok(())
    }

    /// `None` stands for a reset of the draft. As after a recheck, only the condition needs an update.
    async fn on_event(&mut self, event: Option<Event>) -> Exit {
        match event {
            // The rare events are boxed again, so that a request allocates only what it needs.
            Some(Event::Alarm) => Box::pin(self.on_alarm()).await?,
            Some(Event::Report(report)) => Box::pin(self.on_report(*report)).await?,
            Some(Event::Request(request, to)) => match (&request.relayed, &request.watch) {
                (Some(relayed), _) => Box::pin(self.on_relayed(relayed, to)).await?,
                (None, Some(wait)) => self.on_wait(**wait, to),
                (None, None) => self.on_request(&request, to).await?,
            },
            Some(Event::Recheck | Event::Stop) | None => {}
        }
        Ok(())
    }

    fn on_wait(&mut self, wait: Wait, to: ReplyTo<Response>) {
        sharding::report_watch(self.child);
        let create = || Box::new(Waiters::new(self.ids.issue(self.child)));
        self.commits.waiters.get_or_insert_with(create).add(wait, to);
    }
}
