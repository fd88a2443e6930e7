//! Shared support for server fixtures: a long-lived runtime and helpers that run commands with a
//! timeout.

use std::{
    env, panic,
    path::PathBuf,
    process::Stdio,
    sync::LazyLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::{
    process::Command,
    runtime::{Builder, Runtime},
    time::timeout,
};

/// Timeout for any fixture operation.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);

/// Returns the runtime for proxies and server commands, which outlives each test's own runtime.
pub(crate) fn shared_runtime() -> &'static Runtime {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        let mut builder = Builder::new_multi_thread();
        builder
            .worker_threads(4)
            .thread_name("shared-runtime")
            .enable_all()
            .build()
            .expect("failed to build runtime")
    });
    &RUNTIME
}

/// Runs `work` on the shared runtime with a timeout, leaving the test's thread free for its
/// members.
pub(crate) async fn on_shared_runtime<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    match shared_runtime().spawn(timeout(ANSWER_WITHIN, work)).await {
        Ok(Ok(done)) => done,
        Ok(Err(_late)) => panic!("a server request timed out after {ANSWER_WITHIN:?}"),
        Err(error) => panic::resume_unwind(error.into_panic()),
    }
}

/// Returns the path of a binary in Cargo's target directory.
pub(crate) fn program(name: &str) -> PathBuf {
    let mut path = env::current_exe().expect("test executable path");
    path.pop();
    path.pop();
    path.push(name);
    assert!(path.exists(), "{}: `scripts/test.sh stores` builds it first", path.display());
    path
}

/// Returns the Unix time in seconds.
pub(crate) fn seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs()
}

/// Runs `command` and returns its trimmed stdout, or an error that includes its stderr.
pub(crate) async fn output(command: Command) -> Result<String, String> {
    let program = format!("{:?}", command.as_std());
    on_shared_runtime(async move {
        let mut command = command;
        command.stdin(Stdio::null()).kill_on_drop(true);
        let output = command.output().await.map_err(|error| format!("{program}: {error}"))?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
        } else {
            Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr)))
        }
    })
    .await
}
