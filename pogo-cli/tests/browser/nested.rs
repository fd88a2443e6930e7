//! Tests the dashboard and the `pogo` command under a path prefix of an application's own server.

use std::{net::SocketAddr, time::Duration};

use axum::Router;
use pogo::{Callable, Child, ChildContext, ChildSpec, Exit, Supervisor, http::Settings};
use tokio::{net::TcpListener, runtime::Runtime};

use super::{
    chromium::Page,
    dashboard::{confirm, open_link},
    health::wait_for_text,
    process::{local_token, pogo, wait_for},
};

/// An on-demand child that goes idle at once.
struct Room;

impl Callable for Room {
    type Request = ();
    type Reply = ();
}

impl Child for Room {
    const KIND: &'static str = "room";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext) -> Exit {
        cx.stop_when_idle(Duration::from_millis(100));
        cx.ready();
        while let Some(((), reply)) = cx.next_request::<Self>().await {
            reply.send(());
        }
        Ok(())
    }
}

fn serve(runtime: &Runtime, scope: &str) -> (Supervisor, SocketAddr) {
    runtime.block_on(async {
        let builder = Supervisor::builder(scope).backend("memory://nested?name=a");
        let member = builder.kind(Room).start().await.unwrap();
        let app = Router::new()
            .nest_service("/{tenant}/admin", pogo::http::router(&member, Settings::default()))
            .into_make_service_with_connect_info::<SocketAddr>();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(axum::serve(listener, app).into_future());
        (member, address)
    })
}

#[test]
fn idle_child_is_not_reported_as_a_problem_by_the_dashboard_or_cli() {
    let runtime = Runtime::new().unwrap();
    let (member, address) = serve(&runtime, "idle");
    runtime.block_on(member.start_child(ChildSpec::new::<Room>("x", &()).unwrap())).unwrap();
    let url = format!("http://{address}/acme/admin/");
    let mut page = open_link(&url, 1280);
    wait_for_text(&mut page, "[data-id='room/x']", "idle");
    page.wait("document.querySelector('#problems').hidden");
    assert_eq!(page.value("document.querySelector('#kinds').hidden"), true, "a room is no entity");
    page.screenshot("idle");
    let status = pogo(&["status", "--http", &url]).output().unwrap();
    assert!(status.status.success(), "{status:?}");
    assert!(String::from_utf8_lossy(&status.stdout).contains("children: 1 idle"), "{status:?}");

    page.click("[data-id='room/x']");
    wait_for_text(&mut page, "#child-now", "idle");
    confirm(&mut page, "[data-action=pause]:not([hidden])");
    wait_for_text(&mut page, "#child-now", "paused");
}

#[test]
fn dashboard_works_with_and_without_a_trailing_slash() {
    let runtime = Runtime::new().unwrap();
    let (member, address) = serve(&runtime, "app");
    for (path, action, cordoned) in [("admin", "cordon", true), ("admin/", "uncordon", false)] {
        let mut page =
            Page::open(&format!("http://{address}/acme/{path}#token={}", local_token()), 1280);
        page.wait("document.querySelector('[data-test=connection]')?.dataset.state === 'live'");
        page.wait("document.styleSheets[0]?.cssRules.length > 0");
        confirm(&mut page, &format!("[data-member=a] [data-action={action}]"));
        wait_for(action, || {
            (runtime.block_on(member.me()).unwrap().cordoned == cordoned).then_some(())
        });
    }
}
