//! Tests that an agent on loopback without a key admits only its own user. Only root can start the second user's agent.

use std::{
    fs::{self, File},
    os::unix::process::CommandExt,
    path::Path,
    process::{Command, Stdio},
};

use super::process::{Agent, wait_for};

const WAIVER: &str = "POGO_ACCEPT_LOCAL_CLIENTS";
const NOBODY: u32 = 65_534;

/// Returns the command of an agent that logs to `log`. `waiver` is the value of [`WAIVER`].
fn agent(url: &str, log: &Path, waiver: &str) -> Command {
    // Executing an open file works even if the user cannot enter the build directory.
    let mut command = Command::new("/proc/self/fd/0");
    command.stdin(File::open(env!("CARGO_BIN_EXE_pogo")).unwrap());

    let name = log.file_name().unwrap();
    command
        .args(["agent", "--json", "--http", "127.0.0.1:0", "--backend", url, "--name"])
        .arg(name);
    command.env_clear().env("POGO_HTTP_TOKEN", "made-up-token").env(WAIVER, waiver);
    command.env("POGO_ACCEPT_LOSS", "yes");
    command.current_dir("/").stderr(File::create(log).unwrap());
    command
}

fn other_user_joins_only_if_both_agents_have_the_waiver(scheme: &str) {
    if !rustix::process::geteuid().is_root() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let logs = ["owner", "guest"].map(|name| directory.path().join(name));
    let [owner_log, guest_log] = &logs;
    let url = format!("{scheme}://127.0.0.1:0?preset=lan");

    for (owner_waiver, guest_waiver, refuser) in
        [("no", "yes", Some(owner_log)), ("yes", "no", Some(guest_log)), ("yes", "yes", None)]
    {
        let owner = Agent::spawn(&mut agent(&url, owner_log, owner_waiver));
        let seed = owner.backend.split_once("://").unwrap().1.split(['?', ',']).next().unwrap();
        let mut guest = agent(&format!("{url}&form=never&seeds={seed}"), guest_log, guest_waiver);
        guest.uid(NOBODY).gid(NOBODY);

        let Some(refuser) = refuser else {
            // With `form=never`, an agent is ready only after it has joined.
            drop(Agent::spawn(&mut guest));
            continue;
        };

        let mut guest = guest.stdout(Stdio::piped()).spawn().unwrap();
        let log = wait_for("the refusal is logged", || {
            fs::read_to_string(refuser).ok().filter(|log| log.contains("runs as another user"))
        });
        guest.kill().unwrap();

        assert!(log.contains("`psk`") && log.contains(WAIVER), "{log}");
        let output = String::from_utf8(guest.wait_with_output().unwrap().stdout).unwrap();
        assert!(!output.contains(r#""ready""#), "{output}");
    }
}

#[test]
fn gossip_admits_another_user_only_with_the_waiver() {
    other_user_joins_only_if_both_agents_have_the_waiver("gossip");
}

#[cfg(feature = "libp2p")]
#[test]
fn libp2p_admits_another_user_only_with_the_waiver() {
    other_user_joins_only_if_both_agents_have_the_waiver("libp2p");
}
