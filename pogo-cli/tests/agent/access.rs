//! Crosses every way to serve the API with every route of its OpenAPI document, and with every token.

use std::{
    env,
    future::pending,
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
    process::Command,
};

use axum::Router;
use pogo::{
    Supervisor,
    http::{self, Settings},
};
use serde_json::Value;
use tokio::{net::TcpListener, runtime::Runtime};

use super::process::{Agent, WITHIN, local_token, pogo};

const FULL: &str = "POGO_HTTP_TOKEN";
const READ: &str = "POGO_HTTP_READ_TOKEN";
/// Marks the process that has the variables to test. A test cannot change its own environment.
const IS_SUBPROCESS: &str = "POGO_TEST_SUBPROCESS";

const PROBES: [&str; 4] = ["/healthz", "/readyz", "/readyz/rollout", "/v1/boot"];
/// The reads that return stored states or unredacted specs.
const PRIVATE_READS: [&str; 5] = [
    "/v1/children/{id}/items",
    "/v1/children/{id}/state",
    "/v1/deploys",
    "/v1/export",
    "/v1/snapshot",
];

#[test]
fn every_route_of_every_server_needs_a_token() {
    if env::var_os(IS_SUBPROCESS).is_some() {
        return check_all_servers();
    }

    let name = "agent::access::every_route_of_every_server_needs_a_token";
    for variables in [&[][..], &[(READ, "read")], &[(FULL, "full"), (READ, "read")]] {
        let state = tempfile::tempdir().unwrap();
        let mut test = Command::new(env::current_exe().unwrap());
        test.args(["--exact", name]).env(IS_SUBPROCESS, "yes").env("XDG_STATE_HOME", state.path());
        test.env_remove(FULL).env_remove(READ).env_remove("POGO_ACCEPT_LOCAL_CLIENTS");

        let output = test.envs(variables.iter().copied()).output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains("test result: ok. 1 passed"), "{variables:?}: {report}");
    }
}

fn check_all_servers() {
    let mut command =
        pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--backend", "memory://x"]);
    let agent = Agent::spawn(command.envs(env::var(FULL).map(|token| (FULL, token))));
    check_routes("the agent", agent.address.parse().unwrap(), "");

    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    let member =
        runtime.block_on(Supervisor::builder("shop").backend("memory://x").start()).unwrap();
    runtime.block_on(member.ready()).unwrap();
    let listen = || {
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        (listener.local_addr().unwrap(), listener)
    };

    let server = runtime.block_on(http::serve(&member, "127.0.0.1:0")).unwrap();
    check_routes("serve", server.address().unwrap(), "");

    let (address, listener) = listen();
    let app = Router::new().nest_service("/admin", http::router(&member, Settings::default()));
    let app = app.into_make_service_with_connect_info::<SocketAddr>();
    runtime.spawn(axum::serve(listener, app).into_future());
    check_routes("router", address, "/admin");

    let (address, listener) = listen();
    let serving = http::serve_until_shutdown(&member, listener, Router::new());
    runtime.spawn(serving.shutdown_on(pending()).into_future());
    check_routes("serve_until_shutdown", address, "/pogo");
}

fn check_routes(server: &str, address: SocketAddr, prefix: &str) {
    let local = local_token();
    let full = env::var(FULL).unwrap_or_else(|_| local.clone());
    let has_read_token = env::var_os(READ).is_some();

    for (method, route) in routes() {
        // No child or member has this name, so that the requests change nothing.
        let path = route.split('/').map(|part| if part.starts_with('{') { "absent" } else { part });
        let path = path.collect::<Vec<_>>().join("/");
        let request = format!("{method} {prefix}{path}?kind=absent");

        let is_probe = PROBES.contains(&route.as_str());
        let is_for_readers = method == "GET" && !PRIVATE_READS.contains(&route.as_str());
        let unauthorized = (!is_probe).then_some(401);
        let read_only = (!is_for_readers).then_some(403);

        for (token, expected) in [
            (None, unauthorized),
            (Some("wrong"), unauthorized),
            (Some("read"), if has_read_token { read_only } else { unauthorized }),
            (Some(local.as_str()), if local == full { None } else { unauthorized }),
            (Some(full.as_str()), None),
        ] {
            assert_eq!(
                refusal(address, &request, token),
                expected,
                "{server}: {request} with {token:?}"
            );
        }
    }
}

/// Returns the method and path of each operation in the OpenAPI document.
fn routes() -> Vec<(String, String)> {
    let document = include_str!("../../../pogo-http/assets/openapi.json");
    let document: Value = serde_json::from_str(document).unwrap();

    let mut routes = Vec::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        let methods = operations.as_object().unwrap().keys().filter(|key| *key != "parameters");
        routes.extend(methods.map(|method| (method.to_uppercase(), path.clone())));
    }
    assert!(routes.len() > 50, "{routes:?}");
    routes
}

/// Returns the status of the response if it denies access.
fn refusal(address: SocketAddr, request: &str, token: Option<&str>) -> Option<u16> {
    let authorization = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
    // Apart from the token, these are the headers that nginx sends with its default settings.
    let head = format!(
        "{request} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n{}\r\n",
        authorization.unwrap_or_default()
    );

    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WITHIN)).unwrap();
    stream.write_all(head.as_bytes()).unwrap();
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).unwrap();

    let status = line.split(' ').nth(1).unwrap().parse().unwrap();
    matches!(status, 401 | 403).then_some(status)
}

#[test]
fn commands_of_the_same_user_need_no_setup_but_those_of_another_are_refused() {
    let [own, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut command =
        pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--backend", "memory://x"]);
    let agent = Agent::spawn(command.env("XDG_STATE_HOME", own.path()));
    let run = |command, address: &str, state: &tempfile::TempDir| {
        pogo(&[command, "--http", address]).env("XDG_STATE_HOME", state.path()).output().unwrap()
    };

    assert!(run("members", &agent.address, &own).status.success());
    for command in ["members", "dashboard"] {
        let refused = run(command, &agent.address, &other);
        let message = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && message.contains("POGO_HTTP_TOKEN"), "{refused:?}");
    }

    let link = String::from_utf8(run("dashboard", &agent.address, &own).stdout).unwrap();
    assert!(link.starts_with(&format!("http://{}#token=", agent.address)), "{link}");
    assert!(run("members", &link, &other).status.success());
}

#[test]
fn agent_serves_only_its_probes_if_it_cannot_store_a_token() {
    let not_a_directory = tempfile::NamedTempFile::new().unwrap();
    let mut command =
        pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--backend", "memory://x"]);
    let agent = Agent::spawn(command.env("XDG_STATE_HOME", not_a_directory.path()));

    assert_eq!(agent.get("/readyz").status, 200);
    assert_eq!(agent.get("/v1/members").refusal(), (403, "no_token".to_owned()));
}
