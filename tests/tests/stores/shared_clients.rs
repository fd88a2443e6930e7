//! Shows what the manual says about clients that a job shares with the rest of its service (R24).
//!
//! In each test, the job opens the client's only connection. Other code uses that connection while the job ends.

use std::{future::pending, sync::Arc, time::Duration};

use ::redis::{
    AsyncConnectionConfig, Client as RedisClient, RedisResult, aio::MultiplexedConnection,
};
use bytes::Bytes;
use futures_util::{FutureExt, TryFutureExt};
use http_body_util::Empty;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use pogo::{ChildContext, Exit, Supervisor, monitor::Event};
use sqlx::{Connection, PgConnection, PgPool, postgres::PgPoolOptions, query_scalar, raw_sql};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    sync::{Mutex, OnceCell, SetOnce},
    task::JoinHandle,
    time::timeout,
};

use crate::{
    each_store::{Store, StoreServer, short_ttl},
    proxy::Route,
    supervisors::{SCOPE, listen, next, started},
    wait::eventually,
};

const WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Shutdown,
    LostLease,
}

/// A member with one singleton.
struct Job {
    member: Supervisor,
    route: Route,
    ending: Ending,
    has_worked: Arc<SetOnce<()>>,
}

impl Job {
    /// Starts a singleton that awaits `work` and then waits for ever. `name` must be unique, because the runtimes belong to the process.
    async fn start<F: Future<Output = Exit> + Send + 'static>(
        (store, server): (Store, &dyn StoreServer),
        name: &str,
        ending: Ending,
        work: impl Fn(ChildContext) -> F + Send + Sync + 'static,
    ) -> Self {
        let has_worked = Arc::new(SetOnce::new());
        let signal = Arc::clone(&has_worked);
        let function = move |cx| {
            let work = work(cx);
            let signal = Arc::clone(&signal);
            async move {
                work.await?;
                let _repeated = signal.set(());
                pending::<Exit>().await
            }
        };

        let route = server.route().await;
        let ttl = if ending == Ending::LostLease { short_ttl() } else { "ttl=60s".to_owned() };
        let url = store.url(&route.endpoints(), name, &ttl);
        let builder = Supervisor::builder(SCOPE).backend(url).name("ash").singleton(name, function);
        Self { member: started(builder).await, route, ending, has_worked }
    }

    async fn has_worked(&self) {
        timeout(WITHIN, self.has_worked.wait()).await.unwrap();
    }

    /// Returns once the run has exited.
    async fn end(&self) {
        if self.ending == Ending::Shutdown {
            return self.member.shutdown().await;
        }

        let mut events = listen(&self.member).await;
        self.route.cut_off();
        next(&mut events, "the run exits", |event| {
            matches!(event, Event::RunExited { .. }).then_some(())
        })
        .await;
    }
}

/// A pool that has no connection yet, and a second connection that holds a lock.
struct Database {
    server: Arc<dyn StoreServer>,
    pool: PgPool,
    observer: Mutex<PgConnection>,
}

impl Database {
    async fn start() -> Self {
        let server = Store::Postgres.start().await;
        let url = format!("postgres://shop@{}/shop?sslmode=disable", server.endpoints()[0]);
        let mut observer = PgConnection::connect(&url).await.unwrap();
        raw_sql("SELECT pg_advisory_lock(1)").execute(&mut observer).await.unwrap();

        // The pool must not hide a broken connection.
        let options = PgPoolOptions::new().max_connections(1).test_before_acquire(false);
        let pool = options.acquire_timeout(WITHIN).connect_lazy(&url).unwrap();
        Self { server, pool, observer: observer.into() }
    }

    async fn start_job<F: Future<Output = Exit> + Send + 'static>(
        &self,
        name: &str,
        ending: Ending,
        work: impl Fn(PgPool) -> F + Send + Sync + 'static,
    ) -> Job {
        let pool = self.pool.clone();
        Job::start((Store::Postgres, &*self.server), name, ending, move |_| work(pool.clone()))
            .await
    }

    async fn has_blocked_query(&self) {
        const QUERY: &str = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 1 AND NOT granted";
        eventually("a query waits for the lock", WITHIN, || async {
            let mut observer = self.observer.lock().await;
            let count: i64 = query_scalar(QUERY).fetch_one(&mut *observer).await.unwrap();
            if count == 1 { Ok(()) } else { Err(count) }
        })
        .await;
    }

    async fn unlock(&self) {
        let mut observer = self.observer.lock().await;
        raw_sql("SELECT pg_advisory_unlock(1)").execute(&mut *observer).await.unwrap();
    }

    /// Makes a query through the pool, as an HTTP handler would, and ends the job meanwhile.
    async fn query_across_the_end_of(&self, job: &Job) -> Exit {
        job.has_worked().await;
        let other = tokio::spawn(blocked_query(self.pool.clone()));
        self.has_blocked_query().await;

        job.end().await;
        self.unlock().await;
        timeout(WITHIN, other).await.unwrap().unwrap()
    }
}

async fn query(pool: PgPool) -> Exit {
    Ok(raw_sql("SELECT 1").execute(&pool).await.map(drop)?)
}

async fn blocked_query(pool: PgPool) -> Exit {
    Ok(raw_sql("SELECT pg_advisory_xact_lock(1)").execute(&pool).await.map(drop)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqlx_pool_keeps_working() {
    for (name, ending) in [("sqlx-stops", Ending::Shutdown), ("sqlx-expires", Ending::LostLease)] {
        let database = Database::start().await;
        let job = database.start_job(name, ending, query).await;
        database.query_across_the_end_of(&job).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqlx_pool_keeps_its_connection_if_the_job_is_cancelled_in_a_query() {
    let database = Database::start().await;
    let job = database.start_job("sqlx-cancelled", Ending::Shutdown, blocked_query).await;
    database.has_blocked_query().await;

    job.end().await;
    assert_eq!(database.pool.size(), 1);
    database.unlock().await;
    query(database.pool.clone()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqlx_pool_fails_once_if_the_job_also_leaks_a_task() {
    let database = Database::start().await;
    let leak = |pool| {
        tokio::spawn(pending::<()>());
        query(pool)
    };
    let job = database.start_job("sqlx-leaks", Ending::Shutdown, leak).await;

    database.query_across_the_end_of(&job).await.unwrap_err();
    query(database.pool.clone()).await.unwrap();
}

/// Awaits `call`, in `cx.shared` if it `is_wrapped`.
async fn maybe_shared<T>(cx: ChildContext, is_wrapped: bool, call: impl Future<Output = T>) -> T {
    if is_wrapped { cx.shared(call).await } else { call.await }
}

/// The connection pool that reqwest uses.
type HttpClient = Client<HttpConnector, Empty<Bytes>>;

async fn get(client: HttpClient, url: String) -> Exit {
    Ok(client.get(url.parse()?).await.map(drop)?)
}

/// Returns `false` if the client has closed the connection.
async fn read_request(connection: &mut BufReader<TcpStream>) -> bool {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if connection.read_line(&mut head).await.unwrap_or(0) == 0 {
            return false;
        }
    }
    true
}

async fn respond(connection: &mut BufReader<TcpStream>, headers: &str) {
    // The client may have closed the connection.
    drop(
        connection.write_all(format!("HTTP/1.1 204 No Content\r\n{headers}\r\n").as_bytes()).await,
    );
}

/// Serves one request on each further connection.
async fn serve_others(listener: TcpListener) {
    while let Ok((connection, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut connection = BufReader::new(connection);
            if read_request(&mut connection).await {
                respond(&mut connection, "Connection: close\r\n").await;
            }
        });
    }
}

/// Returns a request that has arrived on `connection`. The client opens another one if that is not yet back in its pool.
async fn request_on<F: Future<Output = Exit> + Send + 'static>(
    connection: &mut BufReader<TcpStream>,
    request: impl Fn() -> F,
) -> JoinHandle<Exit> {
    loop {
        let mut response = tokio::spawn(request());
        tokio::select! {
            true = read_request(connection) => return response,
            response = &mut response => response.unwrap().unwrap(),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_client_fails_once_unless_the_job_calls_it_in_shared() {
    let server = Store::Redis.start().await;
    for (name, ending, is_wrapped) in [
        ("http-plain", Ending::Shutdown, false),
        ("http-stops", Ending::Shutdown, true),
        ("http-expires", Ending::LostLease, true),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let client: HttpClient = Client::builder(TokioExecutor::new()).build_http();
        let request = move || get(client.clone(), url.clone());

        // The request survives a restart of the job, and is not repeated.
        let first = request().map(Result::ok).shared();
        let work = move |cx| maybe_shared(cx, is_wrapped, first.clone()).map(|_| Ok(()));
        let job = Job::start((Store::Redis, &*server), name, ending, work).await;
        let (connection, _) = timeout(WITHIN, listener.accept()).await.unwrap().unwrap();
        let mut connection = BufReader::new(connection);
        assert!(read_request(&mut connection).await);
        respond(&mut connection, "").await;
        job.has_worked().await;

        tokio::spawn(serve_others(listener));
        let other = timeout(WITHIN, request_on(&mut connection, &request)).await.unwrap();
        job.end().await;
        respond(&mut connection, "Connection: close\r\n").await;

        assert_eq!(timeout(WITHIN, other).await.unwrap().unwrap().is_ok(), is_wrapped, "{name}");
        timeout(WITHIN, request()).await.unwrap().unwrap();
    }
}

/// A Redis connection that is opened on first use, and never reconnects.
struct LazyRedis {
    client: RedisClient,
    connection: OnceCell<MultiplexedConnection>,
}

impl LazyRedis {
    async fn ping(self: Arc<Self>) -> RedisResult<()> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(WITHIN))
            .set_response_timeout(Some(WITHIN));
        let connect = || self.client.get_multiplexed_async_connection_with_config(&config);
        let mut connection = self.connection.get_or_try_init(connect).await?.clone();
        ::redis::cmd("PING").exec_async(&mut connection).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lazy_redis_connection_breaks_unless_the_job_calls_it_in_shared() {
    let server = Store::Redis.start().await;
    for (name, ending, is_wrapped) in [
        ("redis-plain", Ending::Shutdown, false),
        ("redis-stops", Ending::Shutdown, true),
        ("redis-expires", Ending::LostLease, true),
    ] {
        let client = RedisClient::open(format!("redis://{}", server.endpoints()[0])).unwrap();
        let redis = Arc::new(LazyRedis { client, connection: OnceCell::new() });
        let jobs = Arc::clone(&redis);
        let work = move |cx| maybe_shared(cx, is_wrapped, Arc::clone(&jobs).ping()).err_into();
        let job = Job::start((Store::Redis, &*server), name, ending, work).await;
        job.has_worked().await;
        Arc::clone(&redis).ping().await.unwrap();

        job.end().await;
        for _ in 0..2 {
            assert_eq!(Arc::clone(&redis).ping().await.is_ok(), is_wrapped, "{name}");
        }
    }
}
