//! Injects bugs into joins, and wraps the resulting sessions.

use std::sync::{Arc, Mutex, MutexGuard};

use async_trait::async_trait;
use futures_util::FutureExt;
use pogo_core::{
    id::{Incarnation, MemberId, Scope},
    membership::{
        Capabilities, Claims, Join, Membership, MembershipError, MissingSetting, NameChoice,
        Presence, Session, SharedRecords,
    },
    time::Clock,
};

use super::{
    Flaw,
    feed::{self, Cache},
    paused::{Server, round_trip, unavailable},
};

/// A wrapper that injects a bug into a correct backend.
#[derive(Debug)]
pub(super) struct Flawed {
    pub(super) sound: Arc<dyn Membership>,
    pub(super) flaw: Option<Flaw>,
    pub(super) server: Server,
}

pub(super) fn spoil_promises(flaw: Option<Flaw>, mut promises: Capabilities) -> Capabilities {
    if flaw == Some(Flaw::HasNoLimit) {
        promises.max_value_bytes = 1_000;
    }
    // The wrapper derives the contacts from the lease.
    promises.contacts = true;
    promises
}

impl Flawed {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }
}

#[warn(clippy::missing_trait_methods)]
#[async_trait]
impl Membership for Flawed {
    fn name(&self) -> &'static str {
        self.sound.name()
    }

    fn capabilities(&self) -> Capabilities {
        spoil_promises(self.flaw, self.sound.capabilities())
    }

    fn accepts_best_effort_claims(&self) -> bool {
        self.sound.accepts_best_effort_claims()
    }

    fn votes(&self) -> bool {
        self.sound.votes()
    }

    fn waits_for_others(&self) -> bool {
        self.sound.waits_for_others()
    }

    fn is_join_progressing(&self) -> bool {
        self.sound.is_join_progressing()
    }

    fn is_join_waiting_for_lease(&self) -> bool {
        self.sound.is_join_waiting_for_lease()
    }

    async fn missing_settings(&self, join: &Join) -> Vec<MissingSetting> {
        self.sound.missing_settings(join).await
    }

    async fn flush(&self) {
        self.sound.flush().await;
    }

    async fn join(&self, mut join: Join) -> Result<Session, MembershipError> {
        assert!(!self.has(Flaw::Panics), "on purpose");
        if self.has(Flaw::MixesScopes) {
            join.scope = Scope::new("conformance")?;
        }
        if self.has(Flaw::NeverReusesSuffixes) {
            self.server.state().joins += 1;
            join.name = NameChoice::Exactly(join.name.nth(self.server.state().joins)?);
        }

        let clock = Arc::clone(&join.clock);
        let wanted = join.clone();
        let choice = join.name.clone();
        let session = match (self.sound.join(join).await, choice) {
            (Err(MembershipError::NameTaken { name }), NameChoice::Exactly(_))
                if self.has(Flaw::SharesNames) =>
            {
                self.sound.join(Join { name: NameChoice::Suffixed(name), ..wanted }).await?
            }
            (joined, _) => joined?,
        };

        let Session { mut me, presence, records, claims, events } = session;
        if self.has(Flaw::RepeatsIncarnations) {
            me.incarnation = Incarnation::new(1);
        }
        if self.has(Flaw::TakesIncarnationsFromTheClock) {
            me.incarnation = Incarnation::new(clock.now().wall.as_millis());
        }
        if self.has(Flaw::LeaksAbandonedJoins) {
            self.server.state().leaked.push(Arc::clone(&presence));
            round_trip().await;
            self.server.state().leaked.retain(|it| !Arc::ptr_eq(it, &presence));
        }
        if self.has(Flaw::SubscribesAfterItsSnapshot) {
            round_trip().await;
        }

        let cache = Arc::default();
        let events = feed::with(self.flaw, me.clone(), events, Arc::clone(&cache));
        let ttl = self.sound.capabilities().lease_ttl.unwrap_or_default();
        let part = Arc::new(Part {
            flaw: self.flaw,
            me: me.clone(),
            presence,
            records,
            claims,
            clock,
            cache,
            server: self.server.clone(),
            ttl,
        });
        let claims = (part.claims.is_some() && !self.has(Flaw::HidesClaims))
            .then(|| Arc::<Part>::clone(&part) as Arc<dyn Claims>);
        let presence: Arc<dyn Presence> = Arc::<Part>::clone(&part);
        Ok(Session { me, presence, records: part, claims, events })
    }
}

/// Implements a session's presence, records and claims, with the injected bug.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) flaw: Option<Flaw>,
    pub(super) me: MemberId,
    pub(super) presence: Arc<dyn Presence>,
    pub(super) records: Arc<dyn SharedRecords>,
    pub(super) claims: Option<Arc<dyn Claims>>,
    pub(super) clock: Arc<dyn Clock>,
    cache: Arc<Mutex<Cache>>,
    pub(super) server: Server,
    pub(super) ttl: std::time::Duration,
}

impl Part {
    pub(super) fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    pub(super) fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap()
    }

    /// Returns the response to a write, unless it is lost.
    pub(super) async fn reply<T>(
        &self,
        response: Result<T, MembershipError>,
    ) -> Result<T, MembershipError> {
        if self.server.delivers_reply(&self.me.name).await {
            response
        } else if self.has(Flaw::CallsALostReplyUnavailable) {
            Err(unavailable("no reply"))
        } else {
            Err(MembershipError::Ambiguous { backend: "flawed", reason: "no reply".to_owned() })
        }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        if self.has(Flaw::EndsWithoutItsFeed) {
            drop(self.presence.leave().now_or_never());
        }
    }
}
