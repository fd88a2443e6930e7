//! Uses etcd's HTTP gateway for bulk writes and requests with expired tokens, which `etcdctl`
//! cannot make. It also serves operations that must finish within a lease TTL, because starting
//! `etcdctl` in a container can take seconds on a busy machine.

use std::net::SocketAddr;

use futures_util::future::join_all;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{EtcdServer, PASSWORD, USER};
use crate::support::on_shared_runtime;

/// The key reserved for filler writes.
pub(super) const KEY: &str = "filler";
/// `KEY` in base64, as the gateway requires.
const KEY_BASE64: &str = "ZmlsbGVy";
/// Number of connections that write concurrently.
const CONNECTIONS: usize = 32;

/// Writes a value of about `bytes` bytes `writes` times. Returns the number of accepted writes.
pub(super) async fn burst(server: SocketAddr, writes: usize, bytes: usize) -> usize {
    // Four letters of base64 are three bytes.
    let value = "AAAA".repeat(bytes.div_ceil(3));
    let body = format!(r#"{{"key":"{KEY_BASE64}","value":"{value}"}}"#);
    let shares = (0..CONNECTIONS).map(|at| (writes + at) / CONNECTIONS).filter(|share| *share > 0);
    let taken = shares.map(|share| on_shared_runtime(pipelined_puts(server, body.clone(), share)));
    join_all(taken).await.into_iter().map(Result::unwrap_or_default).sum()
}

/// Formats an HTTP POST request.
fn request(path: &str, login: Option<&str>, is_last: bool, body: &str) -> String {
    // etcd rejects an empty `Authorization` header even if authentication is disabled.
    let login = login.map_or_default(|it| format!("Authorization: {it}\r\n"));
    let connection = if is_last { "close" } else { "keep-alive" };
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nHost: etcd\r\n{login}Connection: {connection}\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    )
}

impl EtcdServer {
    /// Returns the etcd cluster ID.
    pub(crate) async fn cluster_id(&self) -> u64 {
        self.header_field("cluster_id").await
    }

    pub(crate) async fn revision(&self) -> u64 {
        self.header_field("revision").await
    }

    /// Raises the revision by writing an unrelated key `writes` times.
    pub(crate) async fn advance_revision(&self, writes: usize) {
        assert_eq!(
            burst(self.operators_address(), writes, 1).await,
            writes,
            "all writes should be accepted"
        );
    }

    /// Compacts the history up to the current revision.
    pub(crate) async fn compact(&self) {
        let body = format!(r#"{{"revision":{}}}"#, self.revision().await);
        let response = self.post("/v3/kv/compaction", None, &body).await;
        assert!(response.contains(" 200 OK"), "{response}");
    }

    /// Reads a number from the header of etcd's response to a read.
    async fn header_field(&self, name: &str) -> u64 {
        let body = format!(r#"{{"key":"{KEY_BASE64}","count_only":true}}"#);
        let response = self.post("/v3/kv/range", None, &body).await;
        // The gateway encodes 64-bit numbers as JSON strings.
        let value = response.split('"').skip_while(|part| *part != name).nth(2);
        value.and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("no {name} in {response}"))
    }

    /// Sends a POST request and returns the raw response, including headers.
    async fn post(&self, path: &str, login: Option<&str>, body: &str) -> String {
        let server = self.operators_address();
        let request = request(path, login, true, body);
        let answer: std::io::Result<Vec<u8>> = on_shared_runtime(async move {
            let mut stream = TcpStream::connect(server).await?;
            stream.write_all(request.as_bytes()).await?;
            let mut answer = Vec::new();
            stream.read_to_end(&mut answer).await?;
            Ok(answer)
        })
        .await;
        String::from_utf8_lossy(&answer.expect("request failed")).into_owned()
    }

    /// Authenticates as [`USER`] and returns the auth token.
    pub(crate) async fn log_in(&self) -> String {
        let body = format!(r#"{{"name":"{USER}","password":"{PASSWORD}"}}"#);
        let answer = self.post("/v3/auth/authenticate", None, &body).await;
        let token = answer.split_once(r#""token":""#).and_then(|(_, rest)| rest.split('"').next());
        token.unwrap_or_else(|| panic!("no auth token in {answer}")).to_owned()
    }

    /// Checks that the server accepts the auth token `login`. The error holds the response.
    pub(crate) async fn serves(&self, login: &str) -> Result<(), String> {
        // `/pogo/` in base64.
        let answer = self.post("/v3/kv/range", Some(login), r#"{"key":"L3BvZ28v"}"#).await;
        if answer.contains(" 200 OK") { Ok(()) } else { Err(answer) }
    }
}

async fn pipelined_puts(server: SocketAddr, body: String, count: usize) -> std::io::Result<usize> {
    let mut stream = TcpStream::connect(server).await?;
    let (mut from, mut to) = stream.split();
    let requests = async {
        for left in (0..count).rev() {
            to.write_all(request("/v3/kv/put", None, left == 0, &body).as_bytes()).await?;
        }
        Ok(())
    };
    let mut answers = Vec::new();
    let (sent, read) = tokio::join!(requests, from.read_to_end(&mut answers));
    sent.and(read)?;
    Ok(String::from_utf8_lossy(&answers).matches("HTTP/1.1 200").count())
}
