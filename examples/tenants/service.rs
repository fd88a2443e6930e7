//! Declares the jobs, joins the cluster and serves HTTP.

use std::{env, fmt::Display, io, time::Duration};

use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use pogo::{
    Builder, CallError, ChildError, child::Worker, monitor::LastFailure, prelude::*,
    schedule::Schedule,
};
use tokio::net::TcpListener;

use crate::{
    cart::{self, Cart},
    database::Database,
    jobs,
    worker::{Report, WORKERS, work},
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// After a failover, only this many workers of each member connect to the database at once.
const CONCURRENT_STARTS: u32 = 4;

type Failure = (StatusCode, String);

pub(crate) async fn run<D: Database>(database: D) -> Exit {
    tracing_subscriber::fmt().with_writer(io::stderr).init();

    let url = env::args().nth(1).ok_or("give a backend URL, such as memory://tenants")?;
    let listener =
        TcpListener::bind(env::var("LISTEN").as_deref().unwrap_or("127.0.0.1:3000")).await?;
    let member = declare(database)?.backend(url).start().await?;

    let app = Router::new()
        .route("/tenants/{name}", get(report))
        .route("/tenants/{name}/error", get(last_failure))
        .route("/tenants/{name}/pause", post(pause).delete(resume))
        .route("/reload", post(reload))
        .route("/carts/{user}", post(cart::add_item))
        .with_state(member.clone());
    pogo::http::serve_until_shutdown(&member, listener, app).await?;
    Ok(())
}

/// Declares everything that the service runs. The tests start the same builder on `memory://`.
pub(crate) fn declare<D: Database>(database: D) -> Result<Builder, ChildError> {
    let [for_tenants, for_digests, for_invoices] = std::array::from_fn(|_| database.clone());
    let workers =
        Job::for_weighted_rows(WORKERS, POLL_INTERVAL, move || for_tenants.clone().tenants())
            .max_starts(CONCURRENT_STARTS);
    let nightly = Schedule::new("0 3 * * *")?.attempts(3);

    Ok(Supervisor::builder("tenants")
        // This is the default for workers. Naming it lets a gossip member with `voter=no` start, and only call them.
        .exclusivity(Exclusivity::Singleton)
        .job_with_state(workers, move |tenant, cx| work(database.clone(), tenant, cx))
        .cron_from(
            "digest",
            POLL_INTERVAL,
            move || for_digests.clone().digests(),
            jobs::send_digest,
        )
        .cron("invoices", nightly, move |run| jobs::send_invoices(for_invoices.clone(), run))
        .singleton("monitor", jobs::monitor)
        .kind(Cart::kind()))
}

/// Calls a tenant's worker, on whichever member it runs.
async fn report(
    member: State<Supervisor>,
    Path(name): Path<String>,
) -> Result<Json<Report>, Failure> {
    match worker(&member, &name)?.call(&()).await {
        Ok(report) => Ok(Json(report)),
        Err(CallError::NotFound { .. }) => Err(not_found()),
        Err(error) => Err(unavailable(error)),
    }
}

async fn last_failure(
    member: State<Supervisor>,
    Path(name): Path<String>,
) -> Result<Json<Option<Box<LastFailure>>>, Failure> {
    let info = worker(&member, &name)?.info().await.map_err(unavailable)?;
    Ok(Json(info.ok_or_else(not_found)?.last_failure))
}

async fn pause(member: State<Supervisor>, Path(name): Path<String>) -> Result<(), Failure> {
    let exists = worker(&member, &name)?.pause().await.map_err(unavailable)?;
    exists.then_some(()).ok_or_else(not_found)
}

async fn resume(member: State<Supervisor>, Path(name): Path<String>) -> Result<(), Failure> {
    let exists = worker(&member, &name)?.resume().await.map_err(unavailable)?;
    exists.then_some(()).ok_or_else(not_found)
}

/// Starts the workers of new tenants without waiting for the next poll.
async fn reload(member: State<Supervisor>) -> Result<(), Failure> {
    WORKERS.poll_now(&member).await.map_err(unavailable)
}

fn worker(member: &Supervisor, name: &str) -> Result<Worker<(), Report>, Failure> {
    WORKERS.get(member, name).map_err(|_invalid| not_found())
}

fn not_found() -> Failure {
    (StatusCode::NOT_FOUND, "no such tenant\n".to_owned())
}

fn unavailable(error: impl Display) -> Failure {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))
}
