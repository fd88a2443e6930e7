//! Declares the jobs, joins the cluster and serves HTTP.

use std::{env, io, time::Duration};

use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use pogo::{CallError, prelude::*, schedule::Schedule};
use tokio::net::TcpListener;

use crate::{
    cart::{self, Cart},
    database::{Database, Tenant},
    jobs,
    worker::{Report, Worker},
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// After a failover, only this many workers of each member connect to the database at once.
const CONCURRENT_STARTS: u32 = 4;

pub(crate) async fn run<D: Database>(database: D) -> Exit {
    tracing_subscriber::fmt().with_writer(io::stderr).init();

    let url = env::args().nth(1).ok_or("give a backend URL, such as memory://tenants")?;
    let listener =
        TcpListener::bind(env::var("LISTEN").as_deref().unwrap_or("127.0.0.1:3000")).await?;

    let send_invoices = {
        let database = database.clone();
        move |run| jobs::send_invoices(database.clone(), run)
    };

    // For workers that answer no calls, `tasks_from` replaces `kind` and `declare_from`.
    let member = Supervisor::builder("tenants")
        .backend(url)
        .exclusivity(Exclusivity::Singleton)
        .kind(Worker { database: database.clone() })
        .declare_from(Worker::<D>::KIND, POLL_INTERVAL, move || database.clone().tenants())
        .max_load(1.1)
        .cost_of(Worker::<D>::KIND, |tenant: &Tenant| tenant.cost)
        .max_starts(Worker::<D>::KIND, CONCURRENT_STARTS)
        .singleton("monitor", jobs::monitor::<D>)
        .cron("invoices", Schedule::new("0 3 * * *")?.attempts(3), send_invoices)
        .kind(Cart::kind())
        .start()
        .await?;

    let app = Router::new()
        .route("/tenants/{name}", get(report::<D>))
        .route("/carts/{user}", post(cart::add_item))
        .with_state(member.clone());
    pogo::http::serve_until_shutdown(&member, listener, app).await?;
    Ok(())
}

/// Calls a tenant's worker, on whichever member it runs.
async fn report<D: Database>(
    member: State<Supervisor>,
    Path(name): Path<String>,
) -> Result<Json<Report>, (StatusCode, String)> {
    let not_found = || (StatusCode::NOT_FOUND, "no such tenant\n".to_owned());
    let Ok(worker) = member.named::<Worker<D>>(name) else { return Err(not_found()) };

    match worker.call(&()).await {
        Ok(report) => Ok(Json(report)),
        Err(CallError::NotFound { .. }) => Err(not_found()),
        Err(error) => Err((StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))),
    }
}
