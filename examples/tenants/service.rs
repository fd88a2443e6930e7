//! Joins the cluster, follows the list of tenants, serves HTTP and shuts down.

use std::{env, error::Error, io, net::SocketAddr, sync::Arc, time::Duration};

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
use tokio::{
    net::TcpListener,
    sync::oneshot,
    time::{sleep, timeout},
};

use crate::{
    database::Pool,
    worker::{Config, Report, Worker},
};

pub(crate) type Failure = Box<dyn Error + Send + Sync>;

pub(crate) async fn run() -> Result<(), Failure> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let url = env::args().nth(1).ok_or("give a backend URL, such as memory://tenants")?;
    let batch = env::args().nth(2).map(|it| it.parse()).transpose()?;
    let listener =
        TcpListener::bind(env::var("LISTEN").as_deref().unwrap_or("127.0.0.1:3000")).await?;
    let mut settings = Settings::default();
    settings.tokens.all = Token::find(None)?;

    let pool = Arc::new(Pool::new("."));
    let member = Supervisor::builder("tenants")
        .backend(url)
        .exclusivity(Exclusivity::Singleton)
        .kind(Worker { pool: Arc::clone(&pool) })
        .start()
        .await?;
    let shutdown = member.shutdown_requested();
    let follower = tokio::spawn(follow_tenants(member.clone(), pool, batch));

    // The readiness probe is `/pogo/readyz/rollout`.
    let app = Router::new()
        .route("/tenants/{name}", get(report))
        .nest_service("/pogo", pogo::http::router(&member, settings))
        .with_state(member.clone())
        .into_make_service_with_connect_info::<SocketAddr>();
    let (accepting, closed) = oneshot::channel::<()>();
    let server = axum::serve(listener, app).with_graceful_shutdown(async { _ = closed.await });
    let server = tokio::spawn(server.into_future());

    shutdown.await?;
    follower.abort();
    // Requests in flight still need the member. The wait is limited, because a dashboard never disconnects.
    drop(accepting);
    drop(timeout(Duration::from_secs(5), server).await);
    member.leave().await;
    Ok(())
}

/// Every member runs this loop. The workers keep running while the database is unreachable.
async fn follow_tenants(member: Supervisor, pool: Arc<Pool>, batch: Option<u64>) {
    loop {
        if let Err(error) = apply_tenants(&member, &pool, batch).await {
            tracing::warn!(%error, "cannot apply tenants.json; retrying");
        }
        sleep(Duration::from_secs(2)).await;
    }
}

async fn apply_tenants(
    member: &Supervisor,
    pool: &Pool,
    batch: Option<u64>,
) -> Result<(), Failure> {
    let list = pool.tenants().await?;
    let mut workers = Vec::new();
    for tenant in list.tenants {
        workers.push(ChildSpec::new::<Worker>(tenant.clone(), &Config { tenant, batch })?);
    }
    member.apply_set("tenants", list.revision, workers).await?;
    Ok(())
}

/// Calls a tenant's worker, on whichever member it runs.
async fn report(
    member: State<Supervisor>,
    Path(name): Path<String>,
) -> Result<Json<Report>, (StatusCode, String)> {
    let not_found = || (StatusCode::NOT_FOUND, "no such tenant\n".to_owned());
    let Ok(id) = format!("{}/{name}", Worker::KIND).parse() else { return Err(not_found()) };
    match member.child_ref::<Worker>(id).call(&()).await {
        Ok(report) => Ok(Json(report)),
        Err(CallError::NotFound { .. }) => Err(not_found()),
        Err(error) => Err((StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))),
    }
}
