//! Helpers that run commands for server fixtures, with a timeout.

use std::{
    process::Stdio,
    time::{SystemTime, UNIX_EPOCH},
};

pub(crate) use pogo_test_support::{
    built as program,
    runtime::{on_shared_runtime, shared_runtime},
};
use tokio::process::Command;

/// Returns the Unix time in seconds.
pub(crate) fn seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs()
}

/// Runs `command` and returns its trimmed stdout, or an error that includes all its output.
pub(crate) async fn output(command: Command) -> Result<String, String> {
    let program = format!("{:?}", command.as_std());
    on_shared_runtime(async move {
        let mut command = command;
        command.stdin(Stdio::null()).kill_on_drop(true);
        let output = command.output().await.map_err(|error| format!("{program}: {error}"))?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
        } else {
            let [stdout, stderr] =
                [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
            Err(format!("{program}: {stderr}{stdout}"))
        }
    })
    .await
}
