//! Serves HTTP until the member has to shut down.

use std::{net::SocketAddr, time::Duration};

use axum::Router;
use pogo::{
    http::{Settings, Token},
    prelude::*,
};
use tokio::{net::TcpListener, sync::oneshot, time::timeout};

pub(crate) async fn serve(listener: TcpListener, routes: Router, member: &Supervisor) -> Exit {
    let shutdown = member.shutdown_requested();

    let mut settings = Settings::default();
    settings.tokens.all = Token::find(None)?; // reads POGO_HTTP_TOKEN
    let app = routes
        .nest_service("/pogo", pogo::http::router(member, settings))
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
