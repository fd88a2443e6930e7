//! A worker and a schedule for each customer. Its argument is the backend URL.
//!
//! `docs/guide/customers.md` shows this file, and has the commands that run it.
#![expect(clippy::unused_async, reason = "the functions stand for requests")]

use std::{fmt::Display, io, time::Duration};

use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use pogo::{ChildInfo, child::Worker, prelude::*, schedule::Run};
use tokio::{net::TcpListener, time::interval};

/// A call makes a worker reload its settings. The reply is the number of its syncs.
const SYNCS: Workers<(), u64> = Workers::named("sync");
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Returns each customer's name and schedule. A real service would query its database.
async fn load_schedules() -> io::Result<Vec<(String, String)>> {
    let text = tokio::fs::read_to_string("customers.txt").await?;
    let rows = text.lines().filter_map(|line| line.split_once(' '));
    Ok(rows.map(|(name, schedule)| (name.to_owned(), schedule.to_owned())).collect())
}

async fn load_names() -> io::Result<Vec<String>> {
    Ok(load_schedules().await?.into_iter().map(|(name, _)| name).collect())
}

async fn load_token(customer: &str) -> io::Result<String> {
    Ok(format!("token of {customer}"))
}

/// Stands for a request to the customer's own server.
async fn sync_once(token: &str) -> Result<(), &'static str> {
    if token.ends_with("revoked") { Err("401 Unauthorized") } else { Ok(()) }
}

async fn sync(customer: String, cx: ChildContext) -> Exit {
    let mut token = load_token(&customer).await?;
    let mut ticks = interval(Duration::from_secs(10));
    let mut syncs = 0;
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                sync_once(&token).await.map_err(CustomerError::new)?;
                syncs += 1;
            }
            request = SYNCS.next_request(&cx) => {
                let Some(((), reply)) = request else { return Ok(()) };
                token = load_token(&customer).await?;
                reply.send(syncs);
            }
        }
    }
}

async fn send_digest(run: Run) {
    tracing::info!(customer = run.key(), "sending a digest");
}

type Reply<T> = Result<T, (StatusCode, String)>;

async fn show_error(member: State<Supervisor>, Path(name): Path<String>) -> Reply<String> {
    let (_, info) = find(&member, &name).await?;
    let error = info.last_failure.filter(|failure| failure.is_customers);
    Ok(error.map_or_else(|| "no error".to_owned(), |error| error.reason))
}

async fn reload(member: State<Supervisor>, Path(name): Path<String>) -> Reply<Json<u64>> {
    let (worker, info) = find(&member, &name).await?;
    if info.failed_recently {
        member.restart_child(worker.id()).await.map_err(failure)?; // ends the delay after an error
    }
    worker.call(&()).await.map(Json).map_err(failure)
}

async fn pause(member: State<Supervisor>, Path(name): Path<String>) -> Reply<()> {
    find(&member, &name).await?.0.pause().await.map(drop).map_err(failure)
}

async fn resume(member: State<Supervisor>, Path(name): Path<String>) -> Reply<()> {
    find(&member, &name).await?.0.resume().await.map(drop).map_err(failure)
}

async fn refresh(member: State<Supervisor>) -> Reply<()> {
    SYNCS.poll_now(&member).await.map_err(failure)
}

async fn find(member: &Supervisor, name: &str) -> Reply<(Worker<(), u64>, ChildInfo)> {
    let not_found = || (StatusCode::NOT_FOUND, "no such customer".to_owned());
    let worker = SYNCS.get(member, name).map_err(|_invalid| not_found())?;
    let info = worker.info().await.map_err(failure)?.ok_or_else(not_found)?;
    Ok((worker, info))
}

fn failure(error: impl Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

#[tokio::main]
async fn main() -> Exit {
    tracing_subscriber::fmt().init();
    let url = std::env::args().nth(1).ok_or("give a backend URL, such as memory://shop")?;
    let address = std::env::var("LISTEN").unwrap_or_else(|_| "127.0.0.1:3000".into());
    let listener = TcpListener::bind(address).await?;
    pogo::prepare(&url).await?;

    let member = Supervisor::builder("shop")
        .backend(url)
        .job(Job::for_rows(SYNCS, POLL_INTERVAL, load_names), sync)
        .cron_from("digest", POLL_INTERVAL, load_schedules, send_digest)
        .start()
        .await?;

    let routes = Router::new()
        .route("/customers/{name}/error", get(show_error))
        .route("/customers/{name}/reload", post(reload))
        .route("/customers/{name}/pause", post(pause).delete(resume))
        .route("/refresh", post(refresh))
        .with_state(member.clone());
    pogo::http::serve_until_shutdown(&member, listener, routes).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn broken_customer_does_not_affect_the_others() -> Exit {
        let job = Job::for_each(SYNCS, ["acme", "revoked"].map(String::from));
        let builder = Supervisor::builder("shop").backend("memory://");
        let member = builder.job(job, sync).start().await?;

        tokio::time::sleep(Duration::from_mins(10)).await;

        assert!(SYNCS.get(&member, "acme")?.call(&()).await? >= 59);
        let broken = SYNCS.get(&member, "revoked")?.info().await?.ok_or("no worker")?;
        assert_eq!(broken.last_failure.ok_or("no failure")?.reason, "failed: 401 Unauthorized");
        Ok(())
    }
}
