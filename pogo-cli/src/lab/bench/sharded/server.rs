//! Uses the PostgreSQL server directly: for the plain baseline, the bulk load, and large and locked rows.

use std::{num::NonZeroU16, pin::pin, sync::Arc};

use pogo::{ChildError, entity::Entity, postgres::Schema};
use pogo_core::shard::index_of;
use tokio_postgres::{Client, NoTls, binary_copy::BinaryCopyInWriter, types::Type};

use super::{
    callers::{self, Limit},
    cpu::Process,
};
use crate::kinds::tally::Tally;

const KIND: &str = <Tally<true> as Entity>::KIND;
/// The count of each tally that is loaded in bulk.
pub(super) const LOADED_COUNT: u64 = 7;

pub(super) struct Server {
    /// The backend URL without its parameters.
    url: String,
    schema: Schema,
    client: Client,
    /// The id of the server's main process.
    pub(super) pid: u32,
}

impl Server {
    pub(super) async fn open(backend: &str) -> Result<Self, ChildError> {
        let (url, query) = backend.split_once('?').unwrap_or((backend, ""));
        let schema = query.split('&').find_map(|it| it.strip_prefix("schema="));
        let schema = schema.map(str::parse).transpose()?.unwrap_or_default();
        let client = connect(url).await?;

        let pid: i32 = client.query_one("SELECT pg_backend_pid()", &[]).await?.try_get(0)?;
        let process = Process::read(pid.unsigned_abs()).filter(|it| it.name.starts_with("post"));
        let process = process.ok_or(
            "cannot read the server's CPU time: run it on this Linux machine, outside a container",
        )?;
        Ok(Self { url: url.to_owned(), schema, client, pid: process.parent })
    }

    /// Reads and conditionally updates `count` rows once each, and returns the rate. Each caller has a connection with
    /// prepared statements.
    pub(super) async fn plain_wakes(&self, callers: u32, count: u32) -> Result<f64, ChildError> {
        let table = format!("\"{}\".plain_{}", self.schema, std::process::id());
        let creation = format!(
            "CREATE TABLE {table} (id text COLLATE \"C\" PRIMARY KEY, version bigint, state text); \
             INSERT INTO {table} SELECT n, 0, repeat('x', 100) FROM generate_series(0, {count}) n"
        );
        self.client.batch_execute(&creation).await?;

        let select = format!("SELECT version, state FROM {table} WHERE id = $1");
        let update = format!(
            "UPDATE {table} SET version = version + 1, state = $3 WHERE id = $1 AND version = $2"
        );
        let mut sessions = Vec::new();
        for _ in 0..callers {
            let client = connect(&self.url).await?;
            sessions.push(Arc::new((
                client.prepare(&select).await?,
                client.prepare(&update).await?,
                client,
            )));
        }

        let phase = callers::run(sessions, Limit::Calls(count), |session, number| async move {
            let (select, update, client) = &*session;
            let id = number.to_string();
            let row = client.query_one(select, &[&id]).await?;
            let version: i64 = row.try_get(0)?;
            let state: &str = row.try_get(1)?;
            client.execute(update, &[&id, &version, &state]).await?;
            Ok(())
        });
        let rate = phase.await?.per_second;

        self.client.batch_execute(&format!("DROP TABLE {table}")).await?;
        Ok(rate)
    }

    /// Returns the scope and the number of shards of the cluster whose name ends with `suffix`.
    async fn home(&self, suffix: &str) -> Result<(i32, NonZeroU16), ChildError> {
        let schema = &self.schema;
        let query = format!(
            "SELECT scope, shards FROM \"{schema}\".homes JOIN \"{schema}\".scopes ON id = scope WHERE cluster LIKE '%' || $1"
        );
        let home = self.client.query_one(&query, &[&suffix]).await?;
        let shards = NonZeroU16::try_from(u16::try_from(home.try_get::<_, i32>(1)?)?)?;
        Ok((home.try_get(0)?, shards))
    }

    /// Adds a tally whose state is 1 MB of hex digits.
    pub(super) async fn insert_large(&self, suffix: &str, name: &str) -> Result<(), ChildError> {
        let (scope, shards) = self.home(suffix).await?;
        let insert = format!(
            r#"INSERT INTO "{}".entity_rows (tag, scope, shard, kind, id, value)
            SELECT 1, $1, $2, '{KIND}', '{KIND}/' || $3, convert_to(
                format('{{"entity_format":1,"state":{{"count":0,"padding":"%s"}}}}', string_agg(md5(n::text), '')), 'UTF8')
            FROM generate_series(1, 31250) n"#,
            self.schema
        );

        let shard = i32::from(index_of(name, shards));
        self.client.execute(&insert, &[&scope, &shard, &name]).await?;
        Ok(())
    }

    /// Locks a tally's row until the returned connection is dropped.
    pub(super) async fn lock(&self, suffix: &str, name: &str) -> Result<Client, ChildError> {
        let (scope, _) = self.home(suffix).await?;
        let lock = format!(
            "SELECT FROM \"{}\".entity_rows WHERE scope = $1 AND id = $2 FOR UPDATE",
            self.schema
        );

        let client = connect(&self.url).await?;
        client.batch_execute("BEGIN").await?;
        client.query_one(&lock, &[&scope, &format!("{KIND}/{name}")]).await?;
        Ok(client)
    }

    /// Adds `count` tallies to the cluster whose name ends with `suffix`.
    pub(super) async fn load(&self, suffix: &str, count: u32) -> Result<(), ChildError> {
        let schema = &self.schema;
        let (scope, shards) = self.home(suffix).await?;

        let state = serde_json::to_string(&Tally::<true>::at(LOADED_COUNT))?;
        let value = format!(r#"{{"entity_format":1,"state":{state}}}"#).into_bytes();

        let copy = format!(
            "COPY \"{schema}\".entity_rows (tag, scope, shard, kind, id, value) FROM STDIN BINARY"
        );
        let types = [Type::INT8, Type::INT4, Type::INT4, Type::TEXT, Type::TEXT, Type::BYTEA];
        let mut writer = pin!(BinaryCopyInWriter::new(self.client.copy_in(&copy).await?, &types));
        for number in 0..count {
            let name = loaded_name(number);
            let shard = i32::from(index_of(&name, shards));
            let id = format!("{KIND}/{name}");
            writer.as_mut().write(&[&1_i64, &scope, &shard, &KIND, &id, &value]).await?;
        }
        writer.finish().await?;

        // Otherwise the server would do this work during the next measurement.
        self.client.batch_execute(&format!("VACUUM ANALYZE \"{schema}\".entity_rows")).await?;
        Ok(self.client.batch_execute("CHECKPOINT").await?)
    }
}

/// The names ascend, so that the load only appends to the index.
pub(super) fn loaded_name(number: u32) -> String {
    format!("loaded-{number:09}")
}

async fn connect(url: &str) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = Box::pin(tokio_postgres::connect(url, NoTls)).await?;
    tokio::spawn(connection);
    Ok(client)
}
