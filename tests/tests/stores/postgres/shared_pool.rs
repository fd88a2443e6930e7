//! Shows what the manual says about a sqlx pool and `Builder::isolate`.
//!
//! The server is only the application's database. The member uses the in-memory backend.
//! Each test has one thread, so a write is waiting for its response when the test continues.

use std::{
    future::pending,
    sync::{Arc, Mutex, mpsc},
    time::Duration,
};

use pogo_membership_memory::MemoryBackend;
use pogo_runtime::{ChildContext, Exit, MemoryOnly, Supervisor};
use sqlx::{Connection, PgConnection, PgPool, postgres::PgPoolOptions, query_scalar, raw_sql};
use tokio::{sync::Notify, task::JoinHandle, time::timeout};

use super::PostgresServer;
use crate::wait::eventually;

const WITHIN: Duration = Duration::from_secs(60);

/// A service with a pool that has no connection yet, and a second connection that observes the database.
struct Service {
    url: String,
    pool: PgPool,
    observer: tokio::sync::Mutex<PgConnection>,
    _server: Arc<PostgresServer>,
}

impl Service {
    async fn start() -> Self {
        let server = PostgresServer::start().await;
        let url = format!("postgres://shop@{}/shop?sslmode=disable", server.endpoint());
        let mut observer = PgConnection::connect(&url).await.unwrap();
        raw_sql("CREATE SCHEMA app; CREATE TABLE app.orders (id int)")
            .execute(&mut observer)
            .await
            .unwrap();

        Self { pool: lazy_pool(&url), url, observer: observer.into(), _server: server }
    }

    /// Starts an isolated singleton that makes one query through the result of `pool`, and then awaits `rest`.
    async fn start_job<F: Future<Output = ()> + Send + 'static>(
        &self,
        pool: impl Fn() -> PgPool + Send + Sync + 'static,
        rest: impl Fn() -> F + Send + Sync + 'static,
    ) -> Supervisor<MemoryOnly> {
        let has_queried = Arc::<Notify>::default();
        let signal = Arc::clone(&has_queried);
        let job = move |_: ChildContext| query_once(pool(), Arc::clone(&signal), rest());

        let builder = Supervisor::builder("shop").membership(Arc::new(MemoryBackend::isolated()));
        let member = builder.singleton("job", job).isolate("job").start().await.unwrap();
        timeout(WITHIN, has_queried.notified()).await.unwrap();
        member
    }

    /// Begins a write through the service's pool, as an HTTP handler would. The write waits for a lock of the observer.
    async fn begin_write(&self) -> JoinHandle<sqlx::Result<()>> {
        self.observe("SELECT pg_advisory_lock(1)").await;
        let pool = self.pool.clone();
        let write = tokio::spawn(async move {
            let insert = "INSERT INTO app.orders SELECT 1 FROM pg_advisory_xact_lock(1)";
            raw_sql(insert).execute(&pool).await.map(drop)
        });

        self.counts_one("SELECT count(*) FROM pg_locks WHERE NOT granted").await;
        write
    }

    async fn commit_write(&self) {
        self.observe("SELECT pg_advisory_unlock(1)").await;
        self.counts_one("SELECT count(*) FROM app.orders").await;
    }

    async fn observe(&self, statement: &'static str) {
        raw_sql(statement).execute(&mut *self.observer.lock().await).await.unwrap();
    }

    async fn counts_one(&self, query: &'static str) {
        eventually(query, WITHIN, || async {
            let mut observer = self.observer.lock().await;
            let count: i64 = query_scalar(query).fetch_one(&mut *observer).await.unwrap();
            if count == 1 { Ok(()) } else { Err(count) }
        })
        .await;
    }
}

fn lazy_pool(url: &str) -> PgPool {
    PgPoolOptions::new().max_connections(1).acquire_timeout(WITHIN).connect_lazy(url).unwrap()
}

async fn query_once(pool: PgPool, done: Arc<Notify>, rest: impl Future<Output = ()>) -> Exit {
    query_scalar::<_, i32>("SELECT 1").fetch_one(&pool).await?;
    // The pool takes a connection back in a task.
    let is_idle = || async { if pool.num_idle() == 1 { Ok(()) } else { Err(pool.size()) } };
    eventually("the connection is idle", WITHIN, is_idle).await;

    done.notify_one();
    rest.await;
    pending().await
}

#[tokio::test]
async fn user_of_a_shared_pool_fails_when_the_run_ends_although_its_write_commits() {
    let service = Service::start().await;
    let pool = service.pool.clone();
    let member = service.start_job(move || pool.clone(), pending).await;
    let write = service.begin_write().await;

    member.shutdown().await;
    let error = timeout(WITHIN, write).await.unwrap().unwrap().unwrap_err();
    assert!(matches!(error, sqlx::Error::Io(_)), "{error}");
    service.commit_write().await;
}

#[tokio::test]
async fn user_of_a_shared_pool_stalls_while_the_run_blocks() {
    let service = Service::start().await;
    let pool = service.pool.clone();
    let (release, released) = mpsc::channel::<()>();
    let released = Arc::new(Mutex::new(released));
    let [begin, has_begun] = [(); 2].map(|()| Arc::<Notify>::default());
    let signals = (Arc::clone(&begin), Arc::clone(&has_begun));
    let block = move || {
        let (begin, has_begun) = signals.clone();
        let released = Arc::clone(&released);
        async move {
            begin.notified().await;
            has_begun.notify_one();
            released.lock().unwrap().recv().unwrap_err();
        }
    };
    let _member = service.start_job(move || pool.clone(), block).await;
    let mut write = service.begin_write().await;

    begin.notify_one();
    timeout(WITHIN, has_begun.notified()).await.unwrap();
    service.commit_write().await;
    timeout(Duration::from_millis(200), &mut write).await.unwrap_err();

    drop(release);
    timeout(WITHIN, write).await.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn run_with_its_own_pool_ends_without_harm_to_the_service() {
    let service = Service::start().await;
    let url = service.url.clone();
    let member = service.start_job(move || lazy_pool(&url), pending).await;
    let write = service.begin_write().await;

    member.shutdown().await;
    service.commit_write().await;
    timeout(WITHIN, write).await.unwrap().unwrap().unwrap();
}
