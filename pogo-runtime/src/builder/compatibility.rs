//! Refuses to join a cluster in which a member's release is too old (R28).

use std::time::Duration;

use pogo_core::{id::MemberName, membership::Capabilities};

use crate::{
    LOG,
    error::{StartError, Stopped},
    handle::supervisor::Supervisor,
    messages::command::Command,
};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until a member that has just joined has read its peers' records, and fails if one of them is too old.
///
/// If the snapshot takes longer than `timeout`, the member stays. Its status then reports such peers.
pub(super) async fn admit<B>(member: &Supervisor<B>, timeout: Duration) -> Result<(), StartError> {
    let Some(members) = poll(member, timeout, |_| true).await.filter(|names| !names.is_empty())
    else {
        return Ok(());
    };
    let error = StartError::UnsupportedMembers { members };

    // A member that has crashed is still listed until its failure is detected.
    if let Some(wait) = member.inner.facts.backend().map(Capabilities::preset_detection) {
        tracing::warn!(target: LOG, "{error}; waiting up to {wait:?} in case they have just crashed");
        if poll(member, wait, <[_]>::is_empty).await.is_some() {
            return Ok(());
        }
    }

    Err(error)
}

/// Returns the unsupported members as soon as they satisfy `is_awaited`, or `None` after `timeout`.
async fn poll<B>(
    member: &Supervisor<B>,
    timeout: Duration,
    is_awaited: fn(&[MemberName]) -> bool,
) -> Option<Vec<MemberName>> {
    let sleep = |time| member.inner.ask(move |reply| Command::Sleep(time, reply));

    let awaited = async {
        loop {
            let names = member.read(|node| node.unsupported_members()).await?;
            if let Some(names) = names.filter(|names| is_awaited(names)) {
                return Ok::<_, Stopped>(names);
            }
            sleep(POLL_INTERVAL).await?;
        }
    };
    tokio::select! {
        biased;
        names = awaited => names.ok(),
        _ = sleep(timeout) => None,
    }
}
