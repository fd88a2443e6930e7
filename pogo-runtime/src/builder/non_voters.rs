//! The conditions under which a non-voter or a client may be part of a cluster (R17).

use std::time::Duration;

use crate::{
    error::{StartError, Stopped},
    handle::supervisor::Supervisor,
    messages::command::Command,
};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until a member that has just joined knows its cluster, and fails if it cannot stay.
pub(super) async fn admit<B>(
    member: &Supervisor<B>,
    backend: &'static str,
    timeout: Duration,
) -> Result<(), StartError> {
    let sleep = |time| member.inner.ask(move |reply| Command::Sleep(time, reply));

    let finds_cluster = async {
        while !member.read(move |node| node.knows_entity_modes() && !node.is_lone_client()).await? {
            sleep(POLL_INTERVAL).await?;
        }
        Ok::<_, Stopped>(())
    };
    let has_cluster = tokio::select! {
        biased;
        found = finds_cluster => found.is_ok(),
        _ = sleep(timeout) => false,
    };

    if has_cluster {
        return Ok(());
    }
    Err(StartError::NoCluster { backend, waited: timeout })
}
