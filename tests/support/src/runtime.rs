//! A long-lived runtime for fixtures.

use std::{panic, sync::LazyLock, time::Duration};

use tokio::{
    runtime::{Builder, Runtime},
    time::timeout,
};

/// Timeout for any fixture operation.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);

/// Returns the runtime for proxies and server commands, which outlives each test's own runtime.
pub fn shared_runtime() -> &'static Runtime {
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
pub async fn on_shared_runtime<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    match shared_runtime().spawn(timeout(ANSWER_WITHIN, work)).await {
        Ok(Ok(done)) => done,
        Ok(Err(_late)) => panic!("a server request timed out after {ANSWER_WITHIN:?}"),
        Err(error) => panic::resume_unwind(error.into_panic()),
    }
}
