//! Measures a store's own rate of plain writes, as a baseline for checkpoints.

use std::{
    error::Error,
    io::{self, Write},
    time::{Duration, Instant},
};

use tokio::{task::JoinSet, time::timeout};

use super::entities::SMALL_STATE;
use crate::kinds::entity_load::CALLERS;

type Failure = Box<dyn Error + Send + Sync>;

const TIMEOUT: Duration = Duration::from_secs(30);

/// One connection to a store.
enum Client {
    #[cfg(feature = "etcd")]
    Etcd(Box<etcd_client::KvClient>),
    #[cfg(feature = "redis")]
    Redis(Box<redis::aio::MultiplexedConnection>),
}

impl Client {
    /// Returns `None` unless the URL selects etcd or a standalone Redis server, without TLS.
    async fn connect(url: &str) -> Result<Option<Self>, Failure> {
        #[cfg(feature = "etcd")]
        if url.starts_with("etcd://") {
            let (config, _) = pogo::etcd::EtcdConfig::from_url(url)?;
            let server = format!("http://{}", config.endpoints().first().ok_or("no endpoint")?);
            let client = Box::pin(etcd_client::Client::connect([server], None)).await?;
            return Ok(Some(Self::Etcd(Box::new(client.kv_client()))));
        }
        #[cfg(feature = "redis")]
        if let Some(("redis" | "valkey", rest)) = url.split_once("://") {
            let mut parts = rest.split(['/', '?', '&']);
            let server = parts.next().unwrap_or_default();
            let database = parts.find_map(|it| it.trim_start_matches("db=").parse::<u16>().ok());
            let url = format!("redis://{server}/{}", database.unwrap_or_default());
            let client = redis::Client::open(url)?;
            let config = redis::AsyncConnectionConfig::new().set_response_timeout(None);
            let connecting = client.get_multiplexed_async_connection_with_config(&config);
            return Ok(Some(Self::Redis(Box::new(Box::pin(connecting).await?))));
        }
        Ok(None)
    }

    async fn put(&mut self, key: &str) -> Result<(), Failure> {
        let value = [b'x'; SMALL_STATE];
        match self {
            #[cfg(feature = "etcd")]
            Self::Etcd(client) => {
                client.put(key, value, None).await?;
            }
            #[cfg(feature = "redis")]
            Self::Redis(client) => {
                redis::cmd("SET").arg(key).arg(value.as_slice()).exec_async(&mut **client).await?;
            }
        }
        Ok(())
    }

    async fn delete(&mut self, key: &str) -> Result<(), Failure> {
        match self {
            #[cfg(feature = "etcd")]
            Self::Etcd(client) => {
                client.delete(key, None).await?;
            }
            #[cfg(feature = "redis")]
            Self::Redis(client) => redis::cmd("DEL").arg(key).exec_async(&mut **client).await?,
        }
        Ok(())
    }

    /// Overwrites one key until `deadline`, deletes it, and returns the number of writes.
    async fn write_until(mut self, key: String, deadline: Instant) -> Result<u32, Failure> {
        let mut writes = 0;
        while Instant::now() < deadline {
            self.put(&key).await?;
            writes += 1;
        }
        self.delete(&key).await?;
        Ok(writes)
    }
}

/// Returns the writes per second of [`CALLERS`] connections with one request in flight each.
///
/// Returns `None` if the backend is not a supported store. A failure is only printed, so that the
/// other results are not lost.
pub(super) async fn rate(url: &str, run_id: u128, time: Duration) -> Option<f64> {
    let result = timeout(TIMEOUT, Box::pin(measure(url, run_id, time))).await;
    result.unwrap_or_else(|elapsed| Err(elapsed.into())).unwrap_or_else(|error| {
        drop(writeln!(io::stderr(), "cannot measure the store's own write rate: {error}"));
        None
    })
}

async fn measure(url: &str, run_id: u128, time: Duration) -> Result<Option<f64>, Failure> {
    let mut clients = Vec::new();
    for number in 0..CALLERS {
        let Some(mut client) = Client::connect(url).await? else { return Ok(None) };
        let key = format!("pogo-bench-{run_id}/{number}");
        // The etcd client connects on its first request, which must not be timed.
        client.delete(&key).await?;
        clients.push((client, key));
    }
    let mut tasks = JoinSet::new();
    let deadline = Instant::now() + time;
    for (client, key) in clients {
        tasks.spawn(client.write_until(key, deadline));
    }
    let writes = tasks.join_all().await.into_iter().sum::<Result<u32, Failure>>()?;
    Ok(Some((f64::from(writes) / time.as_secs_f64()).round()))
}
