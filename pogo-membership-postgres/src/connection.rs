//! Finds the primary, checks that it is suitable, and holds a session's lanes to it.

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use pogo_backend::store::log_store::{Caller, StoreError, session_id};
use pogo_core::{
    id::Scope,
    membership::{Durability, MembershipError},
    shell::Advice,
};
use tokio::{sync::watch, time::timeout};

use crate::{
    NAME, Schema,
    address::Address,
    config::PostgresConfig,
    error::{READ_ONLY, STANDBY, unusable},
    lane::Lane,
    rows::RowLanes,
    schema::literal,
    store::Store,
    timeline::{Timeline, TimelineGuard},
    values::{Argument, Reply, bigint, millis},
};

/// The oldest supported major version.
const MIN_VERSION: i32 = 14;
/// How long an attempt runs alone before the next host is tried in parallel.
const HEAD_START: Duration = Duration::from_millis(250);

/// The parts of `begin_v1` that a request without a procedure needs.
const BEGIN_UPDATE: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = off; \
    SET LOCAL lock_timeout = '2s'";
const CHECK_REQUEST: &str = "SELECT pogo.check_request_v3({server})";
const LOCK_SCOPE: &str = "SELECT FROM pogo.scopes WHERE id = {scope} FOR UPDATE";

/// The lanes of a session.
#[derive(Debug)]
pub(crate) struct Connection {
    /// For joins, renewals and notifications, which must not queue behind records.
    pub(crate) control: Lane,
    pub(crate) writes: Lane,
    pub(crate) reads: Lane,
    pub(crate) feed: Lane,
    pub(crate) rows: RowLanes,
    /// Identifies the running server. Every request carries it, because a pooler can hide a failover.
    pub(crate) server: String,
    /// The id of the scope on that server.
    pub(crate) scope: Option<i32>,
    /// The channel on which writers announce urgent entries.
    pub(crate) channel: String,
    /// Whether the feed is polling without waiting for notifications.
    pub(crate) is_feed_busy: watch::Sender<bool>,
    pub(crate) durability: Durability,
    pub(crate) timeline: Timeline,
    /// The position of the host in the URL.
    pub(crate) index: usize,
}

impl Connection {
    /// Tries the hosts, starting at the index `first`, until one has confirmed a write.
    pub(crate) async fn open(store: &Store, first: usize) -> Result<Self, MembershipError> {
        let addresses = &store.config.addresses;
        let mut waiting = addresses.iter().enumerate().cycle().skip(first).take(addresses.len());
        let mut attempts = FuturesUnordered::new();
        let mut errors = Vec::new();
        loop {
            if let Some((index, address)) = waiting.next() {
                attempts.push(async move {
                    Self::attach(store, index, address).await.map_err(|it| it.at(address))
                });
            }
            match timeout(HEAD_START, attempts.next()).await {
                Ok(Some(Ok(connection))) => return Ok(connection),
                Ok(Some(Err(error))) => errors.push(error),
                Ok(None) => return Err(combined(errors)),
                Err(_slow) => {}
            }
        }
    }

    async fn attach(store: &Store, index: usize, address: &Address) -> Result<Self, StoreError> {
        let config = &store.config;
        let control = Lane::new(store.pool(index, address));
        let server = Server::read(&control, config).await?;
        server.check(config)?;

        match server.schema_version {
            0 => create_schema(&control, store).await?,
            Schema::VERSION.. => {}
            outdated => return Err(outdated_schema(store, outdated)),
        }

        let reply = call_attach(&control, store).await?;
        let scope: Option<i32> = reply.get("out_scope")?;
        store.has_attached.store(true, Ordering::Relaxed);

        // These two lanes need a second socket only while both have a request.
        let writes = control.another();
        let reads = writes.reopened();
        let connection = Self {
            writes,
            reads,
            feed: control.another(),
            rows: RowLanes::beside(&control),
            control,
            server: reply.get("out_server")?,
            scope,
            channel: format!("{}_{}", config.schema, scope.unwrap_or_default()),
            is_feed_busy: watch::Sender::new(false),
            durability: server.durability,
            timeline: Timeline::default(),
            index,
        };

        if scope.is_some() {
            TimelineGuard::new(store, &connection).inspect().await?;
        }
        Ok(connection)
    }

    /// Calls a procedure whose first arguments are the server and the scope.
    pub(crate) async fn call(
        &self,
        lane: &Lane,
        procedure: &str,
        arguments: &[&dyn Argument],
    ) -> Result<Reply, StoreError> {
        let leading: &[&dyn Argument] = &[&self.server, &self.scope];
        lane.call(procedure, &[leading, arguments].concat()).await
    }

    /// Like [`call`](Self::call), for a procedure whose next arguments identify the session.
    pub(crate) async fn call_as(
        &self,
        lane: &Lane,
        caller: &Caller<'_>,
        procedure: &str,
        arguments: &[&dyn Argument],
    ) -> Result<Reply, StoreError> {
        // The upper half is the schema version that this member knows. A scope with sharded kinds refuses members without it.
        let number = bigint((u64::from(Schema::VERSION) << 32) + caller.link.number);
        let leading: &[&dyn Argument] = &[&caller.generation, &session_id(caller.member), &number];
        self.call(lane, procedure, &[leading, arguments].concat()).await
    }

    /// Reads one row, with a query for which the schema has no procedure. The result is not confirmed.
    ///
    /// `query` omits the initial `SELECT`, and has `{scope}` in place of the scope's id.
    pub(crate) async fn select(
        &self,
        lane: &Lane,
        schema: &Schema,
        query: &str,
    ) -> Result<Reply, StoreError> {
        lane.query(&self.expand(schema, &format!("{CHECK_REQUEST}, {query}"))).await
    }

    /// Like [`select`](Self::select), for statements that change rows. They run in one transaction, under the scope's lock.
    ///
    /// The transaction is a single message, so the server commits it before it waits for the client.
    pub(crate) async fn update(
        &self,
        lane: &Lane,
        schema: &Schema,
        statements: &str,
    ) -> Result<(), StoreError> {
        let script = format!("{BEGIN_UPDATE}; {CHECK_REQUEST}; {LOCK_SCOPE};\n{statements}");
        lane.run_script(&self.expand(schema, &script)).await.map(drop)
    }

    fn expand(&self, schema: &Schema, sql: &str) -> String {
        let scope = self.scope.unwrap_or_default().to_string();
        schema.expand(sql).replace("{scope}", &scope).replace("{server}", &literal(&self.server))
    }

    /// Sends a notification. A failure only delays the listeners until their next poll.
    pub(crate) async fn notify(&self, channel: &str) {
        drop(self.call(&self.control, "notify_v1", &[&channel]).await);
    }
}

/// Returns a denial or a configuration error if there is one, and otherwise the reason of each host.
pub(crate) fn combined(errors: Vec<MembershipError>) -> MembershipError {
    let mut reasons = Vec::new();
    for error in errors {
        let MembershipError::Unavailable { reason, .. } = error else { return error };
        reasons.push(reason);
    }
    reasons.sort();
    MembershipError::Unavailable { backend: NAME, reason: reasons.join("; ") }
}

/// A denial may come from a policy on an application's table. The call is then repeated after a repair of that check.
async fn call_attach(lane: &Lane, store: &Store) -> Result<Reply, StoreError> {
    let scope = store.scope.as_ref().map(Scope::as_str);
    let arguments: &[&dyn Argument] = &[&store.cluster.as_str(), &scope, &millis(store.config.ttl)];

    match lane.call("attach_v1", arguments).await {
        Err(failure) if matches!(failure.error, MembershipError::Denied { .. }) => {
            lane.run_script(&store.config.schema.repair()).await?;
            lane.call("attach_v1", arguments).await
        }
        result => result,
    }
}

fn outdated_schema(store: &Store, installed: u32) -> StoreError {
    let schema = &store.config.schema;
    let reason = format!(
        "Pogo's schema `{schema}` has version {installed}, but this release needs {}: call `pogo::prepare`, or {}. \
         Other members can keep running meanwhile",
        Schema::VERSION,
        schema.remedy(&store.cluster)
    );

    // A restore has brought back an old schema. A running member waits for its migration.
    if store.has_attached.load(Ordering::Relaxed) {
        return unusable(reason);
    }
    StoreError::misconfigured(NAME, reason)
}

async fn create_schema(lane: &Lane, store: &Store) -> Result<(), StoreError> {
    let config = &store.config;
    let schema = &config.schema;
    let remedy = schema.remedy(&store.cluster);

    // A restore may be about to begin, and would conflict with new tables.
    if store.has_attached.load(Ordering::Relaxed) {
        let command = Advice::new("schema").option("--schema", schema).flag("--no-epoch");
        return Err(unusable(format!(
            "Pogo's schema `{schema}` has disappeared: restore it. To continue without its data, run the SQL that \
             `{command}` prints, and then set the epoch with `pogo epoch`"
        )));
    }
    if !config.is_new_store {
        let reason = format!(
            "the database lacks Pogo's schema `{schema}`: for the first start, call `pogo::prepare` before `start`, \
             add `new=yes` to the URL, or {remedy}. If this is not a first start, check the URL, or restore the database"
        );
        return Err(StoreError::misconfigured(NAME, reason));
    }

    lane.run_script(&schema.creation()).await.map(drop).map_err(|failure| {
        if !matches!(failure.error, MembershipError::Denied { .. }) {
            return failure;
        }
        let user = config.user();
        StoreError::denied(NAME, format!("user {user:?} may not create Pogo's schema: {remedy}"))
    })
}

/// The properties of a server.
#[derive(Debug)]
pub(crate) struct Server {
    version: i32,
    encoding: String,
    is_standby: bool,
    is_read_only: bool,
    durability: Durability,
    /// 0 if the schema is missing.
    schema_version: u32,
}

impl Server {
    pub(crate) async fn read(lane: &Lane, config: &PostgresConfig) -> Result<Self, StoreError> {
        let query = format!(
            "SELECT current_setting('server_version_num')::integer / 10000 AS version, \
                 current_setting('server_encoding') AS encoding, pg_is_in_recovery() AS is_standby, \
                 current_setting('transaction_read_only')::boolean AS is_read_only, \
                 current_setting('fsync')::boolean AS syncs, {} AS schema_version",
            config.schema.installed_version()
        );
        let reply = lane.query(&query).await?;
        Ok(Self {
            version: reply.get("version")?,
            encoding: reply.get("encoding")?,
            is_standby: reply.get("is_standby")?,
            is_read_only: reply.get("is_read_only")?,
            durability: if reply.get("syncs")? { Durability::Disk } else { Durability::Server },
            schema_version: reply.get::<i32>("schema_version")?.unsigned_abs(),
        })
    }

    pub(crate) fn check(&self, config: &PostgresConfig) -> Result<(), StoreError> {
        let Self { version, encoding, .. } = self;
        let reason = if *version < MIN_VERSION {
            format!(
                "the server is version {version}, which is too old: run PostgreSQL {MIN_VERSION} or later"
            )
        } else if self.is_standby {
            return Err(unusable(STANDBY));
        } else if self.is_read_only {
            return Err(unusable(READ_ONLY));
        } else if !matches!(encoding.as_str(), "UTF8" | "SQL_ASCII") {
            format!(
                "the database's encoding {encoding} cannot store every name: use a database with UTF8"
            )
        } else if config.is_lossless && self.durability != Durability::Disk {
            "`lossless=yes` needs `fsync = on` on the server: change one of them".to_owned()
        } else {
            return Ok(());
        };
        Err(StoreError::misconfigured(NAME, reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsuitable_server_is_rejected_with_a_remedy() {
        let (config, _) = PostgresConfig::from_url("postgres://u@a?lossless=yes").unwrap();
        let suitable = || Server {
            version: 14,
            encoding: "UTF8".to_owned(),
            is_standby: false,
            is_read_only: false,
            durability: Durability::Disk,
            schema_version: Schema::VERSION,
        };
        suitable().check(&config).unwrap();
        for (server, remedy) in [
            (Server { version: 13, ..suitable() }, "run PostgreSQL 14 or later"),
            (Server { encoding: "LATIN1".to_owned(), ..suitable() }, "with UTF8"),
            (Server { durability: Durability::Server, ..suitable() }, "`fsync = on`"),
        ] {
            let error = server.check(&config).unwrap_err().error;
            assert!(!error.is_retryable() && error.to_string().contains(remedy), "{error}");
        }
    }
}
