//! The service of the guide: workers, a scheduled job and an entity, with axum and PostgreSQL.
//!
//! `docs/guide/service.md` shows every file, and has the commands that run it.

#![expect(clippy::unused_async, reason = "the stand-ins for other systems await nothing")]
#![expect(clippy::wildcard_enum_match_arm, reason = "`EntityError` is not exhaustive")]
#![expect(clippy::needless_pass_by_value, reason = "`map_err` passes an error by value")]

mod jobs;
mod order;
mod routes;

use std::{env, time::Duration};

use pogo::{prelude::*, schedule::Schedule};
use sqlx::PgPool;
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Exit {
    tracing_subscriber::fmt().init();

    let backend = env::args().nth(1).ok_or("give a backend URL")?;
    let database = env::var("DATABASE_URL").or(Err("set DATABASE_URL"))?;
    let address = env::var("LISTEN").unwrap_or_else(|_| "127.0.0.1:3000".into());
    let pool = PgPool::connect(&database).await?;
    let listener = TcpListener::bind(address).await?;
    pogo::prepare(&backend).await?;

    // Each closure owns a clone of the pool, and gives a further clone to each run.
    let load_currencies = {
        let pool = pool.clone();
        move || jobs::load_currencies(pool.clone())
    };
    let follow_rate = {
        let pool = pool.clone();
        move |currency, cx| jobs::follow_rate(pool.clone(), currency, cx)
    };
    let write_report = {
        let pool = pool.clone();
        move |run| jobs::write_report(pool.clone(), run)
    };

    let member = Supervisor::builder("shop")
        .backend(backend)
        .tasks_from("rate", Duration::from_secs(5), load_currencies, follow_rate)
        .cron("report", Schedule::new("0 3 * * *")?.attempts(3), write_report)
        .kind(order::Order::kind(pool))
        .start()
        .await?;

    pogo::http::serve_until_shutdown(&member, listener, routes::router(&member)).await?;
    Ok(())
}
