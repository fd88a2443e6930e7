//! Tests of exporting metrics to an OpenTelemetry collector.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
};

use serde_json::Value;

use super::process::{Agent, pogo};

#[test]
fn configured_collector_receives_all_metrics() {
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}/otlp", collector.local_addr().unwrap());
    let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--name", "solo"]);
    command.args(["--backend", "memory://x"]).env("OTEL_METRIC_EXPORT_INTERVAL", "50");
    command.env("OTEL_EXPORTER_OTLP_HEADERS", "x-tenant=a%20b").env("OTEL_SERVICE_NAME", "shop");
    let agent = Agent::spawn(command.env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint));

    let (mut stream, _) = collector.accept().unwrap();
    let mut request = BufReader::new(&stream);
    let mut length = 0;
    let mut head = Vec::new();
    loop {
        let mut line = String::new();
        request.read_line(&mut line).unwrap();
        let line = line.trim().to_ascii_lowercase();
        if let Some(bytes) = line.strip_prefix("content-length:") {
            length = bytes.trim().parse().unwrap();
        }
        if line.is_empty() {
            break;
        }
        head.push(line);
    }
    assert_eq!(head[0], "post /otlp/v1/metrics http/1.1");
    assert!(head.contains(&"x-tenant: a b".to_owned()), "{head:?}");
    let mut body = vec![0; length];
    request.read_exact(&mut body).unwrap();
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}").unwrap();
    let reported: Value = serde_json::from_slice(&body).unwrap();
    let of_member = &reported["resourceMetrics"][0];
    let attributes = of_member["resource"]["attributes"].to_string();
    assert!(attributes.contains("\"solo\"") && attributes.contains("\"shop\""), "{attributes}");
    let reported = of_member["scopeMetrics"][0]["metrics"].as_array().unwrap();
    let page = agent.get("/metrics").body;
    let names: Vec<_> =
        page.lines().filter_map(|it| it.strip_prefix("# HELP ")?.split(' ').next()).collect();
    assert!(names.len() > 10, "{page}");
    // The HTTP API's own lag counter is not exported.
    for name in names.into_iter().filter(|it| *it != "pogo_events_missed_total") {
        assert!(reported.iter().any(|it| it["name"] == name), "{name} is not reported");
    }
}
