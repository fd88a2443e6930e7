//! Joins the cluster, follows the list of tenants, serves HTTP and shuts down.

use std::{env, io, net::SocketAddr, time::Duration};

use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    routing::get,
};
use pogo::{
    CallError,
    http::{Settings, Token},
    prelude::*,
};
use tokio::{net::TcpListener, sync::oneshot, time::timeout};

use crate::{
    database::{Database, Tenant},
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

    let mut settings = Settings::default();
    settings.tokens.all = Token::find(None)?;

    // For workers that answer no calls, `tasks_from` replaces `kind` and `declare_from`.
    let member = Supervisor::builder("tenants")
        .backend(url)
        .exclusivity(Exclusivity::Singleton)
        .kind(Worker { database: database.clone() })
        .declare_from(Worker::<D>::KIND, POLL_INTERVAL, move || database.clone().tenants())
        .max_load(1.1)
        .cost_of(Worker::<D>::KIND, |tenant: &Tenant| tenant.cost)
        .max_starts(Worker::<D>::KIND, CONCURRENT_STARTS)
        .start()
        .await?;
    let shutdown = member.shutdown_requested();

    // The readiness probe is `/pogo/readyz/rollout`.
    let app = Router::new()
        .route("/tenants/{name}", get(report::<D>))
        .nest_service("/pogo", pogo::http::router(&member, settings))
        .with_state(member.clone())
        .into_make_service_with_connect_info::<SocketAddr>();

    let (accepting, closed) = oneshot::channel::<()>();
    let server = axum::serve(listener, app).with_graceful_shutdown(async { _ = closed.await });
    let server = tokio::spawn(server.into_future());

    shutdown.await?;
    // Requests in flight still need the member. The wait is limited, because a dashboard never disconnects.
    drop(accepting);
    drop(timeout(Duration::from_secs(5), server).await);

    member.leave().await;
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
