//! Options and variables as people type them, and what is said of those that cannot be.

use std::{
    fs,
    io::Read,
    process::{Command, Stdio},
};

use super::process::{Agent, pogo, wait_for};

/// What a command at fault says: it ends at once, and changes nothing.
fn refusal(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{said}");
    said
}

#[test]
fn agent_takes_its_variables_as_composed_files_give_them() {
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
fn address_that_is_exported_for_commands_keeps_no_agent_from_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let (config, errors) = (dir.path().join("pogo.toml"), dir.path().join("errors"));
    fs::write(&config, "[agent]\nhttp = \"127.0.0.1:0\"\n").unwrap();
    let mut command = pogo(&["agent", "--json", "--backend", "memory://x", "--config"]);
    // An address that no machine has.
    command.arg(&config).env("POGO_HTTP", "http://192.0.2.1:7900/");
    command.stderr(fs::File::create(&errors).unwrap());
    let agent = Agent::spawn(&mut command);
    assert!(agent.address.starts_with("127.0.0.1:"), "{}", agent.address);
    // The log is written beside what the agent does.
    wait_for("it says so", || {
        let said = fs::read_to_string(&errors).unwrap();
        (said.contains("POGO_HTTP is 192.0.2.1:7900") && said.contains("127.0.0.1:0")).then_some(())
    });
}

#[test]
fn agent_whose_address_is_taken_says_how_to_name_another() {
    let agent = Agent::alone();
    let mut command = pogo(&["agent", "--backend", "memory://x"]);
    let output = command.env("POGO_HTTP", format!("http://{}", agent.address)).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains(&agent.address) && said.contains("--http names another"), "{said}");
}

#[test]
fn help_names_the_variables() {
    let help = String::from_utf8(pogo(&["agent", "--help"]).output().unwrap().stdout).unwrap();
    for variable in ["POGO_NAME", "POGO_BACKEND", "POGO_HTTP", "POGO_HTTP_TOKEN", "POGO_LOG"] {
        assert!(help.contains(variable), "{variable}: {help}");
    }
}

#[test]
fn value_that_cannot_be_is_refused_with_its_cause() {
    let long = "18446744073709551616s";
    for (args, said) in [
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
        (&["bench", "--scenario", "idle", "--for", long], &["a year"]),
    ] {
        let text = refusal(&mut pogo(args));
        assert!(said.iter().all(|word| text.contains(word)), "{args:?}: {text}");
    }
    let said = refusal(pogo(&["agent", "--backend", "memory://x"]).env("POGO_LOG", "verbose"));
    assert!(said.contains("POGO_LOG: \"verbose\" is no level"), "{said}");
    let said = refusal(pogo(&["agent", "--backend", "memory://x"]).env("POGO_HTTP", "nowhere"));
    assert!(said.contains("POGO_HTTP: \"nowhere\" is not a valid address"), "{said}");
}

#[test]
fn command_with_a_wrong_token_is_told_where_the_right_one_goes() {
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
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains("POGO_HTTP_TOKEN") && said.contains("--http-token-file"), "{said}");
    }
}

#[test]
fn what_was_typed_or_named_by_others_cannot_steer_the_terminal() {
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
        let said = refusal(&mut pogo(args));
        assert!(!said.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{said:?}");
        // Of the last one clap leaves out what would have steered.
        assert!(said.contains("2J") || args[0] == "stop", "{said}");
    }
}

#[test]
fn services_may_come_through_a_pipe_up_to_their_limit() {
    let mut demo = pogo(&["demo", "--services", "-"]);
    demo.stdin(Stdio::piped()).stderr(Stdio::piped()).stdout(Stdio::null());
    let mut demo = demo.spawn().unwrap();
    let mut zeros = std::io::repeat(b'#').take(100_000_000);
    // It stops reading where the limit is.
    drop(std::io::copy(&mut zeros, &mut demo.stdin.take().unwrap()));
    let output = demo.wait_with_output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains("at most 16777216"), "{said}");
}
