//! Runs the `chat_service` example on every backend. Only its environment differs.

use std::{future::ready, process::Command, time::Duration};

use pogo_conformance::free_address;
use rustix::process::Signal;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines},
    net::TcpStream,
    time::timeout,
};

use crate::{
    each_store::{Store, on_each_store},
    strict::Process,
    support::program,
    wait::eventually,
};

const WITHIN: Duration = Duration::from_secs(60);
const ROOMS: usize = 8;

struct Service {
    process: Process,
    address: String,
}

impl Service {
    async fn start(url: &str, name: &str) -> Self {
        let mut command = Command::new(program("examples/chat_service"));
        command.env("POGO_BACKEND", format!("{url}&name={name}")).env("LISTEN", "127.0.0.1:0");
        let process = Process::spawn(command.env("POGO_HTTP_TOKEN", "secret"));
        let (_, line) = eventually("the service listens", WITHIN, || async {
            process.last("listening on http://").ok_or_else(|| process.since(None))
        })
        .await;
        let service = Self { process, address: line.rsplit_once("//").unwrap().1.to_owned() };
        service.wait_for("GET /pogo/readyz", "ready").await;
        service
    }

    /// Sends a request such as `GET /`.
    async fn open(&self, line: &str, body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.address).await.unwrap();
        let request = format!(
            "{line} HTTP/1.0\r\nHost: localhost\r\nAuthorization: Bearer secret\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    /// Returns the body of a successful response, or else the whole response.
    async fn send(&self, line: &str, body: &str) -> Result<String, String> {
        let mut stream = self.open(line, body).await;
        let mut response = String::new();
        timeout(WITHIN, stream.read_to_string(&mut response)).await.unwrap().unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        if head.starts_with("HTTP/1.0 2") { Ok(body.to_owned()) } else { Err(response) }
    }

    async fn wait_for(&self, line: &str, text: &str) -> String {
        eventually(line, WITHIN, || async {
            let body = self.send(line, "").await?;
            if body.contains(text) { Ok(body) } else { Err(body) }
        })
        .await
    }

    /// Posts a message to every room, and checks that each then has `count` messages.
    async fn post_to_all(&self, count: usize) {
        for room in 0..ROOMS {
            // On a busy machine, a move can take longer than a call waits. Reads are safe to retry.
            self.wait_for(&format!("GET /rooms/{room}"), "messages").await;
            let history = self.send(&format!("POST /rooms/{room}"), "hello").await.unwrap();
            let history: Value = serde_json::from_str(&history).unwrap();
            assert_eq!(history["messages"].as_array().unwrap().len(), count, "room {room}");
        }
    }

    async fn exits_gracefully(mut self) {
        let exit =
            eventually("the service exits", WITHIN, || ready(self.process.end().ok_or(()))).await;
        assert!(exit.success(), "{exit}: {:#?}", self.process.since(None));
    }
}

/// Returns the number of messages in the next server-sent event.
async fn next_count(events: &mut Lines<BufReader<TcpStream>>) -> usize {
    loop {
        let line = timeout(WITHIN, events.next_line()).await.unwrap().unwrap().unwrap();
        if let Some(data) = line.strip_prefix("data: ") {
            return serde_json::from_str::<Value>(data).unwrap()["messages"]
                .as_array()
                .unwrap()
                .len();
        }
    }
}

#[tokio::test]
async fn api_requires_the_token_from_the_environment() {
    let service = Service::start("memory://chat?", "a").await;
    let mut stream = TcpStream::connect(&service.address).await.unwrap();
    stream.write_all(b"GET /pogo/v1/members HTTP/1.0\r\nHost: localhost\r\n\r\n").await.unwrap();

    let mut response = String::new();
    timeout(WITHIN, stream.read_to_string(&mut response)).await.unwrap().unwrap();
    assert!(response.starts_with("HTTP/1.0 401"), "{response}");
}

async fn survives_a_rolling_restart(first_url: &str, second_url: &str) {
    let a = Service::start(first_url, "a").await;
    a.post_to_all(1).await;
    let applied = a.send("PUT /tenants/1", r#"["acme","globex"]"#).await;
    assert_eq!(applied.unwrap(), "2 created, 0 stopped\n");
    let b = Service::start(second_url, "b").await;
    b.wait_for("GET /pogo/v1/members", r#""name":"a""#).await;
    b.post_to_all(2).await;

    let mut dashboard = a.open("GET /pogo/v1/live", "").await;
    timeout(WITHIN, dashboard.read_u8()).await.unwrap().unwrap();
    let mut live = Vec::new();
    for room in 0..ROOMS {
        let mut events =
            BufReader::new(b.open(&format!("GET /rooms/{room}/live"), "").await).lines();
        assert_eq!(next_count(&mut events).await, 2);
        live.push(events);
    }
    a.process.signal(Signal::TERM);
    a.exits_gracefully().await;
    b.post_to_all(3).await;
    for events in &mut live {
        assert_eq!(next_count(events).await, 3);
    }
    b.wait_for("GET /pogo/metrics", "\npogo_members_missing 0\n").await;

    assert_eq!(b.send("PUT /tenants/3", r#"["acme"]"#).await.unwrap(), "0 created, 1 stopped\n");
    assert_eq!(b.send("PUT /tenants/2", "[]").await.unwrap(), "0 created, 0 stopped\n");
    b.wait_for("POST /pogo/v1/children/tenant%2Facme/trigger", "outcome").await;
    b.wait_for("GET /rooms/acme", "stand-up").await;

    b.send("POST /pogo/v1/members/b/drain", "").await.unwrap();
    b.exits_gracefully().await;
}

async fn between_peers(scheme: &str, seeds: &str) {
    let first = free_address().unwrap();
    let second = format!("{scheme}://127.0.0.1:0?preset=lan&accept_loss=yes&{seeds}={first}");
    survives_a_rolling_restart(&format!("{scheme}://{first}?preset=lan&accept_loss=yes"), &second)
        .await;
}

#[tokio::test]
async fn runs_on_gossip() {
    between_peers("gossip", "seeds").await;
}

#[tokio::test]
async fn runs_on_libp2p() {
    between_peers("libp2p", "bootstrap").await;
}

async fn runs_on_a_store(store: Store) {
    let server = store.start().await;
    let url = store.url(&server.endpoints(), "chat", "calls=127.0.0.1:0");
    survives_a_rolling_restart(&url, &url).await;
}

on_each_store! {
    etcd: default, redis: soak, postgres: default;
    runs_on_a_store,
}
