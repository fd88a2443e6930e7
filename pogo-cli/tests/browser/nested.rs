//! Tests the dashboard under a path prefix of an application's own server.

use std::net::SocketAddr;

use axum::Router;
use pogo::{Supervisor, http::Settings};
use tokio::{net::TcpListener, runtime::Runtime};

use super::{chromium::Page, dashboard::confirm, process::wait_for};

#[test]
fn dashboard_works_with_and_without_a_trailing_slash() {
    let runtime = Runtime::new().unwrap();
    let (member, address) = runtime.block_on(async {
        let member =
            Supervisor::builder("app").backend("memory://nested?name=a").start().await.unwrap();
        let app = Router::new()
            .nest_service("/{tenant}/admin", pogo::http::router(&member, Settings::default()))
            .into_make_service_with_connect_info::<SocketAddr>();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(axum::serve(listener, app).into_future());
        (member, address)
    });
    for (path, action, cordoned) in [("admin", "cordon", true), ("admin/", "uncordon", false)] {
        let mut page = Page::open(&format!("http://{address}/acme/{path}"), 1280);
        page.wait("document.querySelector('[data-test=connection]')?.dataset.state === 'live'");
        page.wait("document.styleSheets[0]?.cssRules.length > 0");
        confirm(&mut page, &format!("[data-member=a] [data-action={action}]"));
        wait_for(action, || {
            (runtime.block_on(member.me()).unwrap().cordoned == cordoned).then_some(())
        });
    }
}
