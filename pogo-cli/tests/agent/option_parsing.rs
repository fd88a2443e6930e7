//! Tests of parsing options and environment variables, including the error messages.

use std::{
    fs,
    io::Read,
    process::{Command, Stdio},
};

use super::process::{Agent, pogo, wait_for};

/// Runs a command that must fail with a usage error, and returns its stderr.
fn refusal(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{message}");
    message
}

#[test]
fn agent_accepts_quoted_and_blank_variables() {
    let mut command = pogo(&["agent", "--json"]);
    command.env("POGO_HTTP", "\"HTTP://localhost:0/\"").env("POGO_NAME", "' a '");
    command
        .env("POGO_BACKEND", "\"Memory://x/\"")
        .env("POGO_HTTP_TOKEN", "")
        .env("POGO_LOG", " WARNING ");
    assert_eq!(Agent::spawn(&mut command).name, "a");

    let mut command = pogo(&["agent", "--json", "--http", " 127.0.0.1:0", "--weight", " 2"]);
    command.args(["--backend", "'GOSSIP://localhost:0/?preset=LOCAL'", "--label", " disk = ssd "]);
    for variable in ["POGO_HTTP", "POGO_NAME", "POGO_BACKEND", "POGO_LOG", "POGO_HTTP_TOKEN"] {
        command.env(variable, " ");
    }
    let agent = Agent::spawn(&mut command);
    let me = &agent.get("/v1/members").json()[0];
    assert_eq!((me["weight"].as_u64(), me["labels"]["disk"].as_str()), (Some(2), Some("ssd")));
}

#[test]
fn agent_ignores_a_remote_address_in_pogo_http() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("pogo.toml");
    let errors = dir.path().join("errors");
    fs::write(&config, "[agent]\nhttp = \"127.0.0.1:0\"\n").unwrap();
    let mut command = pogo(&["agent", "--json", "--backend", "memory://x", "--config"]);
    // A documentation address (TEST-NET-1), which is never local.
    command.arg(&config).env("POGO_HTTP", "http://192.0.2.1:7900/");
    command.stderr(fs::File::create(&errors).unwrap());
    let agent = Agent::spawn(&mut command);
    assert!(agent.address.starts_with("127.0.0.1:"), "{}", agent.address);
    // The log is written asynchronously.
    wait_for("the warning is logged", || {
        let message = fs::read_to_string(&errors).unwrap();
        (message.contains("POGO_HTTP is 192.0.2.1:7900") && message.contains("127.0.0.1:0"))
            .then_some(())
    });
}

#[test]
fn address_in_use_error_explains_how_to_choose_another() {
    let agent = Agent::alone();
    let mut command = pogo(&["agent", "--backend", "memory://x"]);
    let output = command.env("POGO_HTTP", format!("http://{}", agent.address)).output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{message}");
    assert!(
        message.contains(&agent.address) && message.contains("another address with --http"),
        "{message}"
    );
}

#[test]
fn help_names_the_variables() {
    let help = String::from_utf8(pogo(&["agent", "--help"]).output().unwrap().stdout).unwrap();
    for variable in ["POGO_NAME", "POGO_BACKEND", "POGO_HTTP", "POGO_HTTP_TOKEN", "POGO_LOG"] {
        assert!(help.contains(variable), "{variable}: {help}");
    }
}

#[test]
fn invalid_value_error_names_the_cause() {
    let long = "18446744073709551616s";
    for (args, message) in [
        (&["agent", "--http", "127.0.0.1:99999"][..], &["port 99999", "65535"][..]),
        (
            &["agent", "--http", "127.0.0.1:0", "--backend", "gossip://127.0.0.1:99999"],
            &["port 99999", "65535"],
        ),
        (&["agent", "--drain", "10"], &["write 10s"]),
        (&["agent", "--drain", long], &["a year"]),
        (&["agent", "--name", "a\u{202e}b"], &["U+202E"]),
        (&["members", "--http", "127.0.0.1:99999"], &["port 99999"]),
        (&["start", "a", "--kind", "idle", "--wait", long], &["a year"]),
        (&["start", "a", "--kind", "idle", "--grace", long], &["a year"]),
        (&["demo", "--for", long], &["a year"]),
        (&["demo", "--kill-every", "soon"], &["\"500ms\", \"5s\" or \"2m\""]),
        #[cfg(feature = "bench")]
        (&["bench", "--scenario", "idle", "--for", long], &["a year"]),
    ] {
        let text = refusal(&mut pogo(args));
        assert!(message.iter().all(|word| text.contains(word)), "{args:?}: {text}");
    }
    let message = refusal(pogo(&["agent", "--backend", "memory://x"]).env("POGO_LOG", "verbose"));
    assert!(message.contains("POGO_LOG: \"verbose\" is not a log level"), "{message}");
    let message = refusal(pogo(&["agent", "--backend", "memory://x"]).env("POGO_HTTP", "nowhere"));
    assert!(message.contains("POGO_HTTP: \"nowhere\" is not a valid address"), "{message}");
}

#[test]
fn wrong_token_error_explains_how_to_set_one() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    fs::write(&file, "\u{feff}\"s3cret\"\r\n").unwrap();
    let agent =
        Agent::start(&["--backend", "memory://x", "--http-token-file", file.to_str().unwrap()]);
    let url = format!("http://{}/", agent.address);
    let ask = |token: &str| {
        let mut command = pogo(&["members", "--http", &url]);
        command.env("POGO_HTTP_TOKEN", token).output().unwrap()
    };
    assert!(ask(" s3cret ").status.success() && ask("Bearer s3cret").status.success());
    for token in ["other", ""] {
        let output = ask(token);
        let message = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{message}");
        assert!(
            message.contains("POGO_HTTP_TOKEN") && message.contains("--http-token-file"),
            "{message}"
        );
    }
}

#[test]
fn errors_escape_terminal_control_characters() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a\u{1b}[2J\u{202e}.toml");
    fs::write(&file, "[agent]\n\"\u{9b}2J\" = 1\n").unwrap();
    for args in [
        &["agent", "--config", file.to_str().unwrap()][..],
        &["agent", "--config", "no\u{1b}[2J"],
        &["agent", "--label", "\u{9b}2J"],
        &["stop", "a", "b\u{1b}[2J"],
        &["demo", "--services", file.to_str().unwrap()],
        &["agent", "--http", "\u{9b}2J"],
    ] {
        let message = refusal(&mut pogo(args));
        assert!(!message.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{message:?}");
        // The error for an invalid child id does not echo the escape sequence.
        assert!(message.contains("2J") || args[0] == "stop", "{message}");
    }
}

#[test]
fn services_can_be_read_from_a_pipe_up_to_the_size_limit() {
    let mut demo = pogo(&["demo", "--services", "-"]);
    demo.stdin(Stdio::piped()).stderr(Stdio::piped()).stdout(Stdio::null());
    let mut demo = demo.spawn().unwrap();
    let mut zeros = std::io::repeat(b'#').take(100_000_000);
    // The demo stops reading at the size limit.
    drop(std::io::copy(&mut zeros, &mut demo.stdin.take().unwrap()));
    let output = demo.wait_with_output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{message}");
    assert!(message.contains("at most 16777216"), "{message}");
}
