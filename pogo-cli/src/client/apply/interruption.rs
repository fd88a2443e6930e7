//! Ends a wait at Ctrl-C or SIGTERM, so that the command can say what it has left.

use crate::{client::outcome::ClientError, interrupts::Interrupts};

/// Runs `work` until it ends or a signal arrives.
pub(super) async fn until_signal(
    work: impl Future<Output = Result<(), ClientError>>,
) -> Result<(), ClientError> {
    let mut interrupts = Interrupts::listen()?;
    tokio::select! {
        result = work => result,
        signal = interrupts.next_number() => Err(ClientError::Interrupted { signal }),
    }
}
