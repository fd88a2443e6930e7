//! The timeline guard, which notices a failover that may have lost commits (R51).
//!
//! A promotion raises the server's timeline. Each scope stores the timeline, and whether replication is synchronous. If it was
//! not, the first member on the new timeline lists the sessions that the server knows. Each must confirm that the server has
//! its writes. A renewal does that, because a member checks a new server before it renews its lease there.
//!
//! States and claims are withheld while the list has an entry. If a listed session has ended, only an operator can empty it.
//!
//! The guard uses rows of the table `counters`, and no procedure. It therefore needs no migration, and older members ignore it.

use std::{
    sync::{Mutex, OnceLock},
    time::Duration,
};

use pogo_backend::store::{
    lock,
    log_store::{ErrorKind, StoreError, session_id},
    renewal_interval,
};
use pogo_core::{
    id::MemberId,
    membership::{MembershipError, rows::FailoverVerdict},
};
use tokio::time::sleep;

use crate::{
    LOG, NAME, connection::Connection, lane::Lane, schema::literal, store::Store, values::Reply,
};

/// How soon a member notices that the last session has confirmed its writes, or that an operator has accepted the loss.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const PENDING: &str =
    "the server has failed over, and the members are checking that it has their writes";
const SUSPECTED: &str = "the server has failed over without synchronous replication, and may have lost acknowledged writes: \
    see `pogo status`";

/// A WAL file's name begins with the timeline. `pg_control_checkpoint` would lag behind a promotion.
const READ_NUMBER: &str =
    "('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint AS timeline";
const READ_SETTING: &str = "current_setting('synchronous_standby_names') <> '' AS is_synchronous";
const REMOVE_RENEWED: &str = "DELETE FROM pogo.counters entry USING pogo.leases lease
    WHERE entry.scope = {scope} AND lease.scope = {scope} AND entry.name = 'unconfirmed:' || lease.session
        AND lease.renewals > entry.value";
const REMOVE_SESSION: &str =
    "DELETE FROM pogo.counters WHERE scope = {scope} AND name = 'unconfirmed:' || {session}";
const REMOVE_ALL: &str =
    "DELETE FROM pogo.counters WHERE scope = {scope} AND name LIKE 'unconfirmed:%'";

/// What a connection knows of its server's timeline. A promotion always leads to a new connection.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    /// Unset if the server does not show it.
    number: OnceLock<i64>,
    /// Whether replication was synchronous when this connection last recorded that.
    is_synchronous: Mutex<bool>,
    /// `None` until the first inspection.
    verdict: Mutex<Option<FailoverVerdict>>,
}

impl Timeline {
    /// Returns whether the server shows its timeline, without which the guard notices no failover.
    pub(crate) fn is_visible(&self) -> bool {
        self.number.get().is_some()
    }
}

/// The guard's requests on one connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimelineGuard<'a> {
    store: &'a Store,
    connection: &'a Connection,
    /// The lane of the requests. Renewals must not queue behind them.
    lane: &'a Lane,
}

impl<'a> TimelineGuard<'a> {
    pub(crate) const fn new(store: &'a Store, connection: &'a Connection) -> Self {
        Self { store, connection, lane: &connection.writes }
    }

    /// Uses the only lane that has logged in before a session starts.
    const fn before_session(self) -> Self {
        Self { lane: &self.connection.control, ..self }
    }

    /// Compares the timeline of a new connection with the stored one.
    pub(crate) async fn inspect(self) -> Result<(), StoreError> {
        let guard = self.before_session();
        match guard.select(READ_NUMBER).await {
            Ok(reply) => {
                let number = reply.get("timeline")?;
                self.connection.timeline.number.get_or_init(|| number);
            }
            // If the socket has failed instead, the next request fails too.
            Err(failure) if is_refusal(&failure) => {
                let reason = failure.error;
                tracing::info!(target: LOG, %reason, "the server hides its timeline, so failovers are not checked");
            }
            Err(failure) => return Err(failure),
        }

        guard.refresh().await.map(drop)
    }

    /// Fails while states and claims are withheld.
    pub(crate) fn check(self) -> Result<(), MembershipError> {
        let reason = match self.verdict() {
            FailoverVerdict::Safe => return Ok(()),
            FailoverVerdict::Pending => PENDING,
            FailoverVerdict::Suspected { .. } => SUSPECTED,
        };

        if self.store.config.is_loss_accepted() {
            return Ok(());
        }
        Err(MembershipError::Unavailable { backend: NAME, reason: reason.to_owned() })
    }

    /// Removes a session from the list, because its process has found all of its writes while it joined again.
    pub(crate) async fn confirm(self, session: &MemberId) -> Result<(), StoreError> {
        if self.verdict() == FailoverVerdict::Safe {
            return Ok(());
        }

        let statement = REMOVE_SESSION.replace("{session}", &literal(&session_id(session)));
        self.before_session().update(&statement).await
    }

    /// Returns the current verdict. With `accept`, then ends a suspicion for all members.
    pub(crate) async fn report(self, accept: bool) -> Result<FailoverVerdict, StoreError> {
        if self.verdict() == FailoverVerdict::Safe {
            return Ok(FailoverVerdict::Safe);
        }

        let verdict = self.refresh().await?;
        if accept && matches!(verdict, FailoverVerdict::Suspected { .. }) {
            self.update(REMOVE_ALL).await?;
            self.lane.call("confirm_v1", &[]).await?;
            self.set_verdict(FailoverVerdict::Safe);
        }
        Ok(verdict)
    }

    /// Follows the list of sessions and the server's setting, until the connection fails.
    pub(crate) async fn watch(self) -> Result<!, StoreError> {
        loop {
            let is_safe = self.verdict() == FailoverVerdict::Safe;
            sleep(if is_safe { renewal_interval(self.store.config.ttl) } else { POLL_INTERVAL })
                .await;

            if is_safe && !self.has_setting_changed().await? {
                continue;
            }
            // A full disk or a lock must not stop the reads on this connection.
            if let Err(failure) = self.refresh().await
                && !matches!(failure.kind, ErrorKind::Full | ErrorKind::Refused)
            {
                return Err(failure);
            }
        }
    }

    async fn has_setting_changed(self) -> Result<bool, StoreError> {
        let is_synchronous: bool = self.select(READ_SETTING).await?.get("is_synchronous")?;
        Ok(is_synchronous != *lock(&self.connection.timeline.is_synchronous))
    }

    /// Records the timeline and the setting if they have changed, and updates the verdict.
    async fn refresh(self) -> Result<FailoverVerdict, StoreError> {
        let reply = self.select(include_str!("sql/timeline/read.sql")).await?;
        let has_changed = self.record(&reply).await?;

        let verdict = if has_changed || reply.get("has_unconfirmed")? {
            self.judge_sessions().await?
        } else {
            FailoverVerdict::Safe
        };
        self.set_verdict(verdict);
        Ok(verdict)
    }

    /// Stores the server's properties in a reply of `read.sql`. Returns `false` if they were already stored.
    async fn record(self, reply: &Reply) -> Result<bool, StoreError> {
        let timeline = &self.connection.timeline;
        let origin: i64 = reply.get("origin")?;
        let synchronous: i64 = reply.get("synchronous")?;
        let stored: [Option<i64>; 3] = [
            reply.get("stored_timeline")?,
            reply.get("stored_origin")?,
            reply.get("stored_synchronous")?,
        ];

        let is_news = |number: &&i64| stored != [**number, origin, synchronous].map(Some);
        let number = timeline.number.get().filter(is_news);
        if let Some(number) = number {
            let statements = include_str!("sql/timeline/record.sql")
                .replace("{timeline}", &number.to_string())
                .replace("{origin}", &origin.to_string())
                .replace("{synchronous}", &synchronous.to_string());
            self.update(&statements).await?;
        }

        *lock(&timeline.is_synchronous) = synchronous != 0;
        Ok(number.is_some())
    }

    async fn judge_sessions(self) -> Result<FailoverVerdict, StoreError> {
        let reply = self.select(include_str!("sql/timeline/sessions.sql")).await?;
        let has_any = |name| reply.get::<i64>(name).map(|count| count > 0);

        // Otherwise such a session would count as unconfirmed once it ends.
        if has_any("renewed")? {
            self.update(REMOVE_RENEWED).await?;
        }

        Ok(if has_any("ended")? {
            FailoverVerdict::Suspected { is_withholding: !self.store.config.is_loss_accepted() }
        } else if has_any("awaited")? {
            FailoverVerdict::Pending
        } else {
            FailoverVerdict::Safe
        })
    }

    fn verdict(self) -> FailoverVerdict {
        lock(&self.connection.timeline.verdict).unwrap_or(FailoverVerdict::Pending)
    }

    /// The list never grows within a timeline, so a late reply cannot undo the verdict `Safe`.
    fn set_verdict(self, verdict: FailoverVerdict) {
        let mut current = lock(&self.connection.timeline.verdict);
        if *current == Some(verdict) || *current == Some(FailoverVerdict::Safe) {
            return;
        }

        let previous = current.replace(verdict);
        match verdict {
            FailoverVerdict::Safe if previous.is_none() => {}
            FailoverVerdict::Safe => {
                tracing::info!(target: LOG, "the failover has lost no write, or its loss was accepted");
            }
            FailoverVerdict::Pending => tracing::info!(target: LOG, "{PENDING}"),
            FailoverVerdict::Suspected { .. } => tracing::warn!(target: LOG, "{SUSPECTED}"),
        }
    }

    async fn select(self, query: &str) -> Result<Reply, StoreError> {
        self.connection.select(self.lane, &self.store.config.schema, query).await
    }

    async fn update(self, statements: &str) -> Result<(), StoreError> {
        self.connection.update(self.lane, &self.store.config.schema, statements).await
    }
}

/// Returns whether an error may mean that the server lacks a function, or that the role may not call it.
const fn is_refusal(failure: &StoreError) -> bool {
    matches!(failure.kind, ErrorKind::Broken)
        || matches!(failure.error, MembershipError::Denied { .. })
}
