//! Tests of service monitor probes against real servers.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use hyper::StatusCode;
use pogo_cli::kinds::service_monitor::{Probe, ProbeError, Service, Tally, Target, probe};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket},
    task::JoinHandle,
};

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Reserves a port that refuses connections until the returned socket is dropped.
fn closed() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// Starts a server that reads one request and responds with exactly these bytes.
async fn answering(answer: &'static str) -> (JoinHandle<String>, SocketAddr) {
    let (listener, address) = listen().await;
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(answer.as_bytes()).await.unwrap();
        String::from_utf8(request).unwrap()
    });
    (server, address)
}

fn service(target: Target) -> Service {
    Service::new("it", target).unwrap().timeout(Duration::from_secs(20))
}

fn tcp(address: SocketAddr) -> Service {
    service(Target::tcp(&address.to_string()).unwrap())
}

fn http(address: SocketAddr, path: &str, expect_status: Option<u16>) -> Service {
    let status = expect_status.map(|code| StatusCode::from_u16(code).unwrap());
    service(Target::http(&format!("http://{address}{path}"), status).unwrap())
}

async fn outcome(service: &Service) -> Result<(), ProbeError> {
    probe(service).await.outcome
}

#[tokio::test]
async fn listening_port_is_healthy() {
    let (_listener, address) = listen().await;
    assert_eq!(outcome(&tcp(address)).await, Ok(()));
}

#[tokio::test]
async fn closed_port_is_reported_as_refused() {
    let (_socket, address) = closed();
    assert_eq!(outcome(&tcp(address)).await, Err(ProbeError::Refused));
    assert_eq!(outcome(&http(address, "/", None)).await, Err(ProbeError::Refused));
}

#[tokio::test]
async fn probe_sends_a_valid_request_and_accepts_success() {
    let (server, address) = answering("HTTP/1.1 204 No Content\r\n\r\n").await;
    assert_eq!(outcome(&http(address, "/health?deep=1", None)).await, Ok(()));
    let request = server.await.unwrap().to_lowercase();
    assert!(request.starts_with("get /health?deep=1 http/1.1\r\n"), "{request}");
    assert!(request.contains(&format!("\r\nhost: {address}\r\n")), "{request}");
}

#[tokio::test]
async fn url_with_a_query_and_no_path_requests_the_root() {
    let (server, address) = answering("HTTP/1.1 204 No Content\r\n\r\n").await;
    assert_eq!(outcome(&http(address, "?deep=1", None)).await, Ok(()));
    let request = server.await.unwrap();
    assert!(request.starts_with("GET /?deep=1 HTTP/1.1\r\n"), "{request}");
}

#[tokio::test]
async fn server_can_finish_its_response_after_the_probe_has_a_result() {
    let (listener, address) = listen().await;
    for service in [http(address, "/", None), tcp(address)] {
        let accept = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            // Wait for the request, or for the end of a TCP probe's stream.
            let _request = stream.read(&mut [0; 1024]).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\n").await.unwrap();
            stream
        };
        let (outcome, mut stream) = tokio::join!(outcome(&service), accept);
        assert_eq!(outcome, Ok(()));
        for byte in *b"ok\n" {
            stream.write_u8(byte).await.unwrap();
        }
        stream.read_to_end(&mut Vec::new()).await.unwrap();
    }
}

#[tokio::test]
async fn probe_succeeds_whether_or_not_the_server_closes_the_connection() {
    let answers = [
        "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nthat was it",
        "HTTP/1.1 200 OK\r\ncontent-length: 1000000\r\n\r\nmore to come",
        "HTTP/1.0 200 OK\r\n\r\n",
    ];
    for answer in answers {
        let (_server, address) = answering(answer).await;
        assert_eq!(outcome(&http(address, "/", None)).await, Ok(()), "{answer}");
    }
}

#[tokio::test]
async fn unexpected_status_fails_the_probe() {
    let (_server, address) = answering("HTTP/1.1 503 Service Unavailable\r\n\r\n").await;
    assert_eq!(outcome(&http(address, "/", None)).await, Err(ProbeError::Status(503)));
    let (_server, address) = answering("HTTP/1.1 200 OK\r\n\r\n").await;
    assert_eq!(outcome(&http(address, "/", Some(418))).await, Err(ProbeError::Status(200)));
    let (_server, address) = answering("HTTP/1.1 418 I'm a teapot\r\n\r\n").await;
    assert_eq!(outcome(&http(address, "/", Some(418))).await, Ok(()));
}

#[tokio::test]
async fn non_http_response_fails_the_probe() {
    for answer in ["", "220 mail.example ESMTP\r\n"] {
        let (_server, address) = answering(answer).await;
        let found = outcome(&http(address, "/", None)).await;
        assert!(matches!(found, Err(ProbeError::Broken(_))), "{answer:?}: {found:?}");
    }
}

#[tokio::test]
async fn unresponsive_server_times_out() {
    // The kernel accepts the connection, but the server never reads from it.
    let (_listener, address) = listen().await;
    let service = http(address, "/", None).timeout(Duration::from_millis(50));
    let Probe { latency, outcome } = probe(&service).await;
    assert_eq!(outcome, Err(ProbeError::TimedOut));
    assert!((50..5_000).contains(&latency.as_millis()), "{latency:?}");
}

#[tokio::test]
async fn consecutive_failures_are_counted_until_the_service_recovers() {
    let mut tally = Tally::default();
    let (_listener, address) = listen().await;
    tally.count(&probe(&tcp(address)).await);
    let (socket, address) = closed();
    let service = tcp(address);
    for _ in 0..3 {
        tally.count(&probe(&service).await);
    }
    assert_eq!(tally, Tally { probes: 4, failures: 3, consecutive_failures: 3 });
    let _back = socket.listen(1).unwrap();
    tally.count(&probe(&service).await);
    assert_eq!(tally, Tally { probes: 5, failures: 3, consecutive_failures: 0 });
}
