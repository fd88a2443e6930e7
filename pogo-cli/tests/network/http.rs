//! A minimal HTTP client for the agent API, independent of the client under test.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    time::Duration,
};

use serde_json::{Value, json};

/// Connect and read timeout.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A client for one agent's HTTP API.
#[derive(Debug, Clone)]
pub(crate) struct ApiClient {
    pub(crate) address: SocketAddr,
    pub(crate) token: Option<String>,
}

/// Returns the token that agents accept by default.
pub(crate) fn local_token() -> String {
    pogo::http::Token::local().expect("no local token").expose().to_owned()
}

impl ApiClient {
    /// Creates a client for an agent on loopback that has no configured token.
    pub(crate) fn local(port: u16) -> Self {
        Self { address: (Ipv4Addr::LOCALHOST, port).into(), token: Some(local_token()) }
    }

    /// Returns the names of the members that the agent sees.
    pub(crate) fn members(&self) -> io::Result<BTreeSet<String>> {
        let members = self.ask("GET", "/v1/members", &Value::Null)?;
        Ok(each(&members).map(|member| text(&member["id"]["name"])).collect())
    }

    /// Returns each child's member, keyed by child ID. Fails if a child is not running.
    pub(crate) fn placements(&self) -> io::Result<BTreeMap<String, String>> {
        let children = self.ask("GET", "/v1/children", &Value::Null)?;
        if let Some(other) = each(&children).find(|child| child["status"]["state"] != "running") {
            return Err(io::Error::other(format!("not running: {other}")));
        }
        Ok(each(&children).map(|child| (text(&child["id"]), text(&child["member"]))).collect())
    }

    /// Starts idle children. The IDs must be new.
    pub(crate) fn start<'a>(&self, ids: impl IntoIterator<Item = &'a String>) {
        let spec = |id| json!({ "id": id, "kind": "idle", "args": null });
        let specs: Value = ids.into_iter().map(spec).collect();
        let outcomes = self.ask("POST", "/v1/children", &specs).expect("start request failed");
        assert!(each(&outcomes).all(|it| it["result"] == "accepted"), "{outcomes}");
    }

    /// Sends a request and parses the JSON response. Any status other than 200 is an error.
    pub(crate) fn ask(&self, method: &str, path: &str, body: &Value) -> io::Result<Value> {
        let answer = self.exchange(method, path, &body.to_string())?;
        let refused = || io::Error::other(format!("{method} {path}: {answer}"));
        let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(refused)?;
        if !head.starts_with("HTTP/1.1 200 ") {
            return Err(refused());
        }
        serde_json::from_str(body).map_err(|error| io::Error::other(format!("{error}: {answer}")))
    }

    fn exchange(&self, method: &str, path: &str, body: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&self.address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let token = self.token.as_ref();
        let token = token.map_or_default(|it| format!("Authorization: Bearer {it}\r\n"));
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n{token}\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        stream.write_all(request.as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }
}

fn each(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().expect("expected a JSON array").iter()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
