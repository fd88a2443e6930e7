//! An axum service with an entity per chat room and a scheduled worker per tenant.
//!
//! ```text
//! POGO_BACKEND='gossip://127.0.0.1:7946?name=a&data=target/chat-a' \
//!     cargo run -p pogo-examples --features http --example chat_service
//! curl --no-buffer 127.0.0.1:3000/rooms/acme/live &
//! curl --data hello 127.0.0.1:3000/rooms/acme
//! curl -X PUT --json '["acme", "globex"]' 127.0.0.1:3000/tenants/1
//! ```
//!
//! `LISTEN` sets the HTTP address. The dashboard is at `/pogo`, and `POGO_HTTP_TOKEN` protects it.
//! Give each further member its own `data` directory, and add `seeds=127.0.0.1:7946`. The directory
//! lets a restarted member find the others before it serves requests.

use std::{collections::VecDeque, env, error::Error, time::Duration};

use axum::{
    Json, Router,
    extract::{DefaultBodyLimit, Path, State},
    http::StatusCode,
    response::sse::{Event, KeepAlive, Sse},
    routing::{get, put},
};
use futures_util::{Stream, StreamExt};
use pogo::{
    entity::{Context, EntityError},
    prelude::*,
    schedule::{Schedule, ScheduleState},
};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

/// How long a room lasts without a message.
const ROOM_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// A chat room. Its first message creates it, and it deletes itself when its alarm is due.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Room {
    messages: VecDeque<String>,
}

// A room accepts messages on both sides of a partition, so it needs no quorum.
#[pogo::entity(kind = "room", available)]
impl Room {
    fn post(&mut self, message: &str, cx: &mut Context<Self>) -> Self {
        self.messages.push_front(message.to_owned());
        self.messages.truncate(20);
        cx.set_alarm(ROOM_LIFETIME);
        self.clone()
    }

    fn history(&self) -> Self {
        self.clone()
    }

    fn alarm(&mut self, cx: &mut Context<Self>) {
        cx.delete();
    }
}

/// Posts a daily reminder to its tenant's room, once in the whole cluster.
struct Tenant;

impl Child for Tenant {
    const KIND: &'static str = "tenant";
    type Args = String; // the tenant's name
    type State = ScheduleState;

    async fn run(&self, args: String, cx: ChildContext<ScheduleState>) -> Exit {
        let room = &Room::named(&cx.supervisor()?, args)?;
        let remind = |_run| async move {
            room.post("Time for the stand-up").await?;
            Ok(())
        };
        Schedule::new("CRON_TZ=UTC 0 9 * * *")?.run(&cx, remind).await
    }
}

type Response<T> = Result<T, (StatusCode, String)>;

fn status<E: Error>(status: StatusCode) -> impl Fn(E) -> (StatusCode, String) {
    move |error| (status, format!("{error}\n"))
}

fn room(member: &Supervisor, name: &str) -> Response<RoomRef> {
    Room::named(member, name).map_err(status(StatusCode::BAD_REQUEST))
}

/// A room without messages does not exist.
fn or_empty(result: Result<Room, EntityError>) -> Result<Room, EntityError> {
    match result {
        Err(EntityError::Missing) => Ok(Room::default()),
        result => result,
    }
}

/// Posts the body, and returns the latest messages.
async fn post(member: State<Supervisor>, name: Path<String>, body: String) -> Response<Json<Room>> {
    let result = room(&member, &name)?.post(&body).await;
    result.map(Json).map_err(status(StatusCode::SERVICE_UNAVAILABLE))
}

async fn history(member: State<Supervisor>, name: Path<String>) -> Response<Json<Room>> {
    let result = or_empty(room(&member, &name)?.history().await);
    result.map(Json).map_err(status(StatusCode::SERVICE_UNAVAILABLE))
}

/// Pushes the latest messages as server-sent events, whichever member they are posted to.
async fn live(
    member: State<Supervisor>,
    name: Path<String>,
) -> Response<Sse<impl Stream<Item = Result<Event, axum::Error>>>> {
    let events = room(&member, &name)?
        .history()
        .watch()
        .map(|result| Event::default().json_data(or_empty(result).map_err(axum::Error::new)?));

    // A browser reconnects, and so reaches another member.
    let events = events.take_until(member.shutdown_requested());
    Ok(Sse::new(events).keep_alive(KeepAlive::default()))
}

/// Runs exactly one worker per listed tenant, unless a higher revision has been applied.
async fn set_tenants(
    State(member): State<Supervisor>,
    Path(revision): Path<u64>,
    Json(names): Json<Vec<String>>,
) -> Response<String> {
    let specs = names.iter().map(|name| ChildSpec::new::<Tenant>(name, name));
    let specs = specs.collect::<Result<Vec<_>, _>>().map_err(status(StatusCode::BAD_REQUEST))?;

    let report = member.apply_set("tenants", revision, specs).await;
    let report = report.map_err(status(StatusCode::CONFLICT))?;

    Ok(format!("{} created, {} stopped\n", report.created.len(), report.stopped.len()))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();

    let backend =
        env::var("POGO_BACKEND").or(Err("set POGO_BACKEND, for example to memory://chat"))?;
    let listener =
        TcpListener::bind(env::var("LISTEN").as_deref().unwrap_or("127.0.0.1:3000")).await?;
    pogo::prepare(&backend).await?;

    let member = Supervisor::builder("chat")
        .backend(backend)
        .kind(Room::kind())
        .kind(Tenant)
        .start()
        .await?;

    let app = Router::new()
        .route("/rooms/{name}", get(history).post(post).layer(DefaultBodyLimit::max(1024)))
        .route("/rooms/{name}/live", get(live))
        .route("/tenants/{revision}", put(set_tenants))
        .with_state(member.clone());

    let report = pogo::http::serve_until_shutdown(&member, listener, app).await?;
    tracing::info!(moved = report.map(|report| report.children.moved.len()), "left the cluster");
    Ok(())
}
