//! Tests of environment files, redaction and the protection of tokens.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    os::unix::process::CommandExt,
    path::Path,
    process::Command,
};

use serde_json::{Value, json};

use super::{
    command::shell,
    health_checks::{FOREVER, submit, wait_for_text},
    process::{Agent, WITHIN, local_token, pogo, wait_for},
    reload::{ALLOW_SHELL, Member},
};

const SECRET: &str = "made-up-password";

/// Starts an agent with the tokens `write` and `read`, and a program `p` that has a secret.
fn member_with_tokens(dir: &Path) -> Member {
    let [write, read] = ["write", "read"].map(|token| {
        fs::write(dir.join(token), token).unwrap();
        dir.join(token).display().to_string()
    });
    let member = Member::start(
        "a",
        "memory://x",
        ALLOW_SHELL,
        &["--http-token-file", &write, "--http-read-token-file", &read],
    );
    let mut args = shell(&format!("{FOREVER} # {SECRET}"));
    args["env"] = json!({"PASSWORD": SECRET});
    member.agent.done(&[
        "start",
        "p",
        "--kind",
        "command",
        "--args",
        &args.to_string(),
        "--wait",
        "30s",
        "--http-token-file",
        &write,
    ]);
    member
}

/// Formats a request to a route such as `GET /v1/specs`.
fn request(route: &str, token: &str, body: &str) -> String {
    format!(
        "{route} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn open(agent: &Agent, request: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(&agent.address).unwrap();
    stream.set_read_timeout(Some(WITHIN)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    BufReader::new(stream)
}

/// Reads until `end` has appeared or the connection is closed.
fn read_until(stream: &mut impl BufRead, end: &str) -> String {
    let mut text = String::new();
    wait_for(end, || {
        (stream.read_line(&mut text).unwrap() == 0 || text.contains(end)).then_some(())
    });
    text
}

fn get(path: &str, token: &str) -> String {
    request(&format!("GET {path}"), token, "")
}

/// Asserts that no route shows [`SECRET`] to the read-only token. `id` is the child that has it.
fn assert_hidden_from_readers(member: &Member, id: &str) {
    let api = member.agent.send(&get("/v1/openapi.json", "read")).json();
    let paths = api["paths"].as_object().unwrap().keys().map(String::as_str).chain(["/v1/live"]);
    for path in
        paths.map(|path| path.replace("{id}", id).replace("{name}", "a").replace("{item}", "1"))
    {
        let mut stream = open(&member.agent, &get(&path, "read"));
        let is_stream = read_until(&mut stream, "\r\n\r\n").contains("text/event-stream");
        let body = if is_stream {
            read_until(&mut stream, &format!("{id:?}"))
        } else {
            std::io::read_to_string(stream).unwrap()
        };
        assert!(!body.contains(SECRET), "{path}: {body}");
    }
}

/// Starts a program with full access, and waits until its status contains `text`.
fn start_until(member: &Member, id: &str, args: &Value, text: &str) {
    let spec = json!({"kind": "command", "args": args}).to_string();
    let answer = member.agent.send(&request(&format!("PUT /v1/children/{id}"), "write", &spec));
    assert_eq!(answer.status, 200, "{answer:?}");

    let read = get(&format!("/v1/children/{id}"), "write");
    wait_for(text, || member.agent.send(&read).body.contains(text).then_some(()));
}

#[test]
fn no_route_shows_the_query_of_a_health_check_to_the_read_token() {
    let dir = tempfile::tempdir().unwrap();
    let member = member_with_tokens(dir.path());
    let mut args = shell(FOREVER);
    // The agent refuses this request, so the check fails.
    let url = format!("http://{}/health?key={SECRET}", member.agent.address);
    args["health"] = json!({"http": url, "interval": "100ms", "start_period": "0s"});
    start_until(&member, "checked", &args, "health check failed");

    assert_hidden_from_readers(&member, "checked");
}

#[test]
fn no_route_shows_env_values_to_the_read_token() {
    let dir = tempfile::tempdir().unwrap();
    let member = member_with_tokens(dir.path());
    assert_hidden_from_readers(&member, "p");
    for path in ["/v1/specs", "/v1/children/p", "/v1/children/p/spec"] {
        assert!(member.agent.send(&get(path, "read")).body.contains(r#""env":"<redacted>""#));
        assert!(member.agent.send(&get(path, "write")).body.contains(SECRET));
    }
    for path in [
        "/v1/snapshot",
        "/v1/deploys",
        "/v1/children/p/state",
        "/v1/children/p/items",
        "/v1/export?kind=idle",
    ] {
        assert_eq!(member.agent.send(&get(path, "read")).status, 403);
    }
    assert_eq!(
        member.agent.send(&request("DELETE /v1/children/p/items/1", "read", "")).status,
        403
    );
    assert!(!member.log().contains(SECRET));
}

#[test]
fn redacted_export_cannot_replace_a_spec() {
    let dir = tempfile::tempdir().unwrap();
    let member = member_with_tokens(dir.path());
    let export = |token| member.agent.send(&request("GET /v1/children/p/spec", token, "")).body;
    let redacted = export("read");
    for (route, body) in [
        ("PUT /v1/children/p?replace=true", redacted.clone()),
        ("POST /v1/children?replace=true", format!("[{redacted}]")),
    ] {
        let answer = member.agent.send(&request(route, "write", &body));
        assert!(answer.status == 400 && answer.body.contains("full-access token"), "{answer:?}");
    }
    let file = dir.path().join("export.json");
    fs::write(&file, redacted).unwrap();
    let output = pogo(&["apply", "--http", &member.agent.address])
        .arg(file)
        .env("POGO_HTTP_TOKEN", "write")
        .output()
        .unwrap();
    assert!(!output.status.success() && format!("{output:?}").contains("redacted"), "{output:?}");
    assert!(export("write").contains(SECRET));
}

#[test]
fn revoking_a_token_ends_its_streams_and_requests_only() {
    let dir = tempfile::tempdir().unwrap();
    let member = member_with_tokens(dir.path());
    let agent = &member.agent;
    let follow = |path: &str, token| {
        let mut stream = open(agent, &request(&format!("GET {path}"), token, ""));
        assert!(read_until(&mut stream, "data: ").starts_with("HTTP/1.1 200"));
        stream
    };
    let streams = ["/v1/events", "/v1/live", "/v1/children/p/logs?follow=true"]
        .map(|path| follow(path, "write"));
    let mut unaffected = follow("/v1/events", "read");
    let body = r#"{"kind": "idle"}"#;
    let put = request("PUT /v1/children/late", "write", body);
    let mut upload =
        open(agent, &put.replace(&format!("\r\n{body}"), "Expect: 100-continue\r\n\r\n"));
    assert!(read_until(&mut upload, "\r\n\r\n").contains("100 Continue"));

    fs::write(dir.path().join("write"), "renewed").unwrap();
    assert!(member.reload(ALLOW_SHELL));
    assert_eq!(agent.send(&request("PUT /v1/children/afterwards", "renewed", body)).status, 200);
    for mut stream in streams {
        assert!(!read_until(&mut stream, "afterwards").contains("afterwards"));
    }
    assert!(read_until(&mut unaffected, "afterwards").contains("afterwards"));
    let mut response = String::new();
    upload.read_to_string(&mut response).unwrap();
    assert!(response.contains("revoked"), "{response}");

    fs::write(dir.path().join("read"), "renewed-read").unwrap();
    assert!(member.reload(ALLOW_SHELL));
    wait_for("the end of the stream", || {
        (unaffected.read_line(&mut response).unwrap() == 0).then_some(())
    });
}

#[test]
fn environment_file_is_read_at_each_start_and_stays_on_the_member() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("db.env");
    let out = dir.path().join("out");
    fs::write(&file, format!("PASSWORD={SECRET}\nPORT=1 # {SECRET}\n")).unwrap();
    let member = Member::start("a", "memory://x", &format!("{ALLOW_SHELL}\nallow_env = []"), &[]);
    let mut args = shell(&format!("echo $PASSWORD $PORT > {}; {FOREVER}", out.display()));
    args["env"] = json!({"PORT": "2"});
    args["env_files"] = json!([file]);
    submit(&member.agent, "p", &json!({"kind": "command", "args": args}));
    wait_for_text(&member.agent, "p", "`allow_env`");

    let table = format!("{ALLOW_SHELL}\nallow_env = ['PORT']");
    assert!(member.reload(&table));
    wait_for_text(&member.agent, "p", "`env_dirs`");
    assert!(!member.reload(&format!("{table}\nenv_dirs = ['relative']")));
    assert!(!out.exists());

    assert!(member.reload(&format!("{table}\nenv_dirs = [{}]", json!(dir.path()))));
    let restart_and_expect = |password: &str| {
        member.agent.done(&["restart", "p"]);
        wait_for(password, || {
            fs::read_to_string(&out).ok().filter(|it| *it == format!("{password} 2\n"))
        });
    };
    restart_and_expect(SECRET);
    wait_for_text(&member.agent, "p/logs", "db.env: line 2: ");
    assert!(
        !member.agent.get("/v1/children/p").body.contains(SECRET) && !member.log().contains(SECRET)
    );
    fs::write(&file, "PASSWORD=rotated").unwrap();
    restart_and_expect("rotated");

    fs::write(&file, "PASSWORD=${POGO_LOG:-hidden} # comment").unwrap();
    args["env_file_syntax"] = json!("dotenv");
    member.agent.done(&["replace", "p", "--args", &args.to_string()]);
    restart_and_expect("hidden");
}

#[cfg(feature = "postgres")]
#[test]
fn agent_withholds_the_credentials_of_its_backend_before_it_connects() {
    // This server never responds, so the agent starts no program.
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://app:{SECRET}@{}/shop", server.local_addr().unwrap());
    let log = tempfile::NamedTempFile::new().unwrap();

    let mut command =
        pogo(&["agent", "--until-stdin-closes", "--http", "127.0.0.1:0", "--backend", &url]);
    command.envs([("PGPASSWORD", SECRET), ("DATABASE_URL", &*url), ("POGO_LOG", "info")]);
    command.stdin(std::process::Stdio::piped()).stderr(log.reopen().unwrap());
    let mut agent = command.spawn().unwrap();

    let text = wait_for("the names", || {
        fs::read_to_string(&log).ok().filter(|text| text.contains("PGPASSWORD"))
    });
    assert!(text.contains("DATABASE_URL") && !text.contains(SECRET), "{text}");
    agent.wait().unwrap();
}

#[test]
fn program_cannot_open_the_environment_or_memory_of_its_agent() {
    let mut config = tempfile::NamedTempFile::new_in("/tmp").unwrap();
    write!(config, "[command]\n{ALLOW_SHELL}").unwrap();
    // Executing an open file works even if the user cannot enter the build directory.
    let mut command = Command::new("/proc/self/fd/0");
    command.stdin(fs::File::open(env!("CARGO_BIN_EXE_pogo")).unwrap());
    command.args([
        "agent",
        "--json",
        "--http",
        "127.0.0.1:0",
        "--name",
        "a",
        "--backend",
        "memory://x",
        "--config",
    ]);
    command.arg(config.path()).env_clear().env("POGO_LOG", "warn").current_dir("/");
    command.env("POGO_HTTP_TOKEN", local_token());
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(config.path(), Some(65_534), None).unwrap();
        command.uid(65_534).gid(65_534);
    }
    let agent = Agent::spawn(&mut command);
    let args = shell(&format!(
        "cd /proc/{}; for file in environ mem status; do (: < $file) && open=$open,$file; done; echo open=$open; {FOREVER}",
        agent.process_id()
    ));
    submit(&agent, "p", &json!({"kind": "command", "args": args}));
    wait_for_text(&agent, "p/logs", "open=,status");
}

#[test]
fn only_values_that_load_code_need_allow_env() {
    let member = Member::start("a", "memory://x", ALLOW_SHELL, &[]);
    let spec = |options: &str| {
        let mut args = shell(FOREVER);
        args["env"] =
            json!({"PATH": "/usr/bin:/bin", "PYTHONPATH": "/opt", "NODE_OPTIONS": options});
        json!({"kind": "command", "args": args})
    };
    member.agent.run_child("tuned", &spec("--max-old-space-size=512"));
    submit(&member.agent, "traced", &spec("--require tracer"));
    wait_for_text(&member.agent, "traced", "can load other code");
    assert!(member.reload(&format!("{ALLOW_SHELL}\nallow_env = ['*', 'NODE_OPTIONS']")));
    member.agent.done(&["restart", "traced"]);
    wait_for_text(&member.agent, "traced/logs", "started");
}
