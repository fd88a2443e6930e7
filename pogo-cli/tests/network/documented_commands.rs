//! Runs the manual's commands verbatim in a fresh shell.

use std::{
    fs,
    os::unix::fs::symlink,
    path::Path,
    process::{Command, Stdio},
};

use crate::namespace::Namespace;

/// Returns the shell code blocks under `heading`. `page` is relative to the workspace root.
pub(crate) fn blocks(page: &str, heading: &str) -> Vec<String> {
    code(page, heading, "sh")
}

/// Returns the code blocks in `language` under `heading`.
fn code(page: &str, heading: &str, language: &str) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page);
    let page = fs::read_to_string(path).expect("failed to read page");
    let (_, section) = page.split_once(&format!("\n{heading}\n")).expect("heading not found");
    let section = section.split("\n#").next().unwrap_or_default();
    let fence = format!("```{language}\n");
    let blocks = section.split(&fence).skip(1).filter_map(|rest| rest.split("```").next());
    blocks.map(str::to_owned).collect()
}

/// The manual's command for adding `pogo` to `PATH`.
const IN_PATH: &str = "export PATH=\"$PWD/target/release:$PATH\"\n";

/// Configures the shell `program` to run `commands` in a clean environment, as if `pogo` had just
/// been built in `dir`.
pub(crate) fn fresh_shell(mut program: Command, dir: &Path, commands: &str) -> Command {
    let built = dir.join("target/release");
    if !built.exists() {
        fs::create_dir_all(&built).expect("failed to create directory");
        symlink(env!("CARGO_BIN_EXE_pogo"), built.join("pogo")).expect("failed to create symlink");
    }
    let in_path = if commands.contains(IN_PATH) { "" } else { IN_PATH };
    program.args(["-e", "-c", &format!("{in_path}{commands}")]);
    program.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", dir);
    program.current_dir(dir).stdin(Stdio::null());
    program
}

/// Runs `commands` in a new namespace and returns their stdout. The first background job, the
/// agent, is killed when the shell exits.
fn shell_output(dir: &Path, commands: &str) -> String {
    // If the agent has already exited, bash has forgotten its job number but not its process id.
    let commands = format!("trap 'kill -9 %1 2>/dev/null || :' EXIT\n{commands}wait $!\n");
    let machine = Namespace::new();
    let mut shell = fresh_shell(machine.program("bash"), dir, &commands);
    let output = machine.inside(move || shell.output()).expect("failed to run shell");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn documented_commands_monitor_a_service() {
    let dir = tempfile::tempdir().expect("failed to create directory");
    let blocks = blocks("docs/agent/cli.md", "## Run it as a service");
    let [block] = &blocks[..] else { panic!("{blocks:?}") };
    let shell_output = shell_output(dir.path(), block);
    assert!(
        shell_output.contains("service_monitor/db") && shell_output.contains("running"),
        "{shell_output}"
    );
}

#[test]
fn documented_schedule_is_applied_from_a_file() {
    let dir = tempfile::tempdir().expect("failed to create directory");
    let page = "docs/production/operating.md";
    let applied = blocks(page, "## Children as files");
    let specs = code("docs/children/schedules.md", "## Programs on a schedule", "json");
    let ([applied], [spec]) = (&applied[..], &specs[..]) else { panic!("{applied:?} {specs:?}") };
    fs::create_dir(dir.path().join("children")).expect("failed to create directory");
    fs::write(dir.path().join("children/backup.json"), spec).expect("failed to write file");
    let settings = "[command]\nallow = [\"/bin/sh\"]\n";
    fs::write(dir.path().join("pogo.toml"), settings).expect("failed to write file");
    let agent = "pogo agent --name a --config pogo.toml &\n";
    let shell_output = shell_output(
        dir.path(),
        &format!("{agent}{applied}pogo stop backup --delete-state --wait 10s\nkill %1\n"),
    );
    let [would, is] = ["backup would be created", "backup created"].map(|it| shell_output.find(it));
    assert!(would.is_some() && would < is, "{shell_output}");
}

#[test]
fn documented_job_is_triggered_and_shows_its_history() {
    let dir = tempfile::tempdir().expect("failed to create directory");
    let page = "docs/children/schedules.md";
    let section = "## Programs on a schedule";
    fs::write(dir.path().join("job.json"), code(page, section, "json").concat())
        .expect("failed to write file");
    fs::write(dir.path().join("pogo.toml"), "[command]\nallow = [\"/bin/sh\"]\n")
        .expect("failed to write file");
    let commands = blocks(page, section).concat();
    let script = format!(
        "pogo agent --name a --config pogo.toml &\n{commands}pogo stop backup --delete-state --wait 10s\nkill %1\n"
    );
    let output = shell_output(dir.path(), &script);
    assert!(output.matches("T03:00:00+0").count() >= 3 && output.contains("triggered"), "{output}");
}

#[test]
fn documented_commands_work_with_an_encrypted_agent() {
    let dir = tempfile::tempdir().expect("failed to create directory");
    let blocks = blocks("docs/production/security.md", "## Access control");
    let [block] = &blocks[..] else { panic!("{blocks:?}") };
    let stop = "pogo stop hello --wait 10s --http https://127.0.0.1:7900 --http-ca cert.pem";
    let shell_output = shell_output(dir.path(), &format!("{block}{stop}\nkill %1\n"));
    assert!(shell_output.contains("hello"), "{shell_output}");
}

#[test]
fn workers_are_deployed_and_rolled_back_by_the_commands_of_the_manual() {
    let dir = tempfile::tempdir().expect("failed to create directory");
    let headings = [
        "## Start the workers",
        "## Deploy a change",
        "## Roll back",
        "## Manage a service by its name",
        "## Secrets",
    ];
    let commands =
        headings.map(|heading| blocks("docs/agent/deploys.md", heading).concat()).concat();
    let output = shell_output(dir.path(), &commands);
    for expected in [
        "4 created",
        "~ args.env.VERSION",
        "4 changed",
        "| cannot start",
        "worker-3 would be changed",
        "1 rolled back",
        "exit code 1",
        "password has 7 characters",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    assert!(!output.contains("example"), "{output}");
}

/// Defines `expect COUNT PATTERN COMMAND...`, which waits until that many lines of the command's output match.
const EXPECT: &str = r#"
expect() {
    local deadline=$((SECONDS + 60)) output
    until output=$("${@:3}") && [ "$(grep -cE "$2" <<<"$output")" = "$1" ]; do
        [ $SECONDS -lt $deadline ] || { echo "expected $*, and got $output" >&2; exit 1; }
        sleep 0.1
    done
}
"#;

#[test]
fn tutorial_grows_crashes_drains_and_restarts_a_cluster() {
    let dir = tempfile::tempdir().expect("failed to create directory");
    let page = "docs/getting-started/tutorial.md";
    let build = blocks(page, "## Build Pogo").concat();
    let setup = build.strip_prefix("cargo build --release --bin pogo\n").expect("a build");
    let mut script = format!("trap 'kill -9 $(jobs -p) 2>/dev/null || :' EXIT\n{EXPECT}");
    script += "export TMPDIR=$PWD\n";
    script += setup;
    // Each check follows the first block of its section, and tests what the text says about it.
    for (heading, check) in [
        ("## Start one member", "expect 1 '^a ' pogo members"),
        ("## Run children", "expect 7 ' a +running' pogo children"),
        ("## Add two members", "expect 4 ' [bc] +running' pogo children"),
        (
            "## Crash a member",
            "expect 1 '^b +FAILED' pogo members; expect 7 ' [ac] +run' pogo children",
        ),
        ("## Drain a member", "expect 7 ' a +running' pogo children"),
        (
            "## Restart the cluster",
            "expect 6 running pogo children; expect 0 worker-6 pogo children",
        ),
    ] {
        let mut blocks = blocks(page, heading);
        blocks.insert(1, format!("{check}\n"));
        script += &blocks.concat();
    }
    let machine = Namespace::new();
    let mut shell = fresh_shell(machine.program("bash"), dir.path(), &script);
    let output = machine.inside(move || shell.output()).expect("failed to run shell");
    assert!(output.status.success(), "{output:?}");
}
