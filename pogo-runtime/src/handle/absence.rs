//! Decides whether a child that this member does not list really does not exist.

use std::sync::Arc;

use pogo_core::{
    id::ChildId,
    membership::{Answer, MembershipError, MembershipRequest},
    node::{EntityMode, Inspect, SavedChild},
    spec::Exclusivity,
};
use tokio::sync::{mpsc::UnboundedSender, oneshot};

use super::declared::DeclaredSet;
use crate::{
    calls::directory::{Absence, UNCONFIRMED},
    error::Stopped,
    messages::command::{Command, ask},
};

pub(super) async fn check(
    commands: UnboundedSender<Command>,
    declared: Vec<Arc<DeclaredSet>>,
    id: ChildId,
    entity: Option<EntityMode>,
) -> Result<Absence, Stopped> {
    let is_store_full = ask(&commands, Command::IsStoreFull).await?;
    let child = id.clone();
    let local = read(&commands, move |node| {
        // A full store is degraded, but still serves the read below.
        let isolation = node.isolation().filter(|_| !is_store_full);
        let doubt = isolation.map(|cause| format!("it may exist, but {cause}"));
        let is_apart = entity.is_some() && node.has_never_reached_cluster();
        let doubt = doubt.or_else(|| {
            is_apart.then(|| "it may exist, but this member has not reached its seeds".to_owned())
        });
        let doubt = doubt.or_else(|| declared.iter().find_map(|set| set.wait_of(&child, node)));

        let quorum =
            entity.and_then(|mode| node.quorum_of(mode)).map(|size| Exclusivity::Quorum { size });
        (doubt, node.has_store(), quorum.or_else(|| node.mode_of_unknown_children()))
    });

    let [state, spec] = SavedChild::keys(&id);
    let send = |request| ask(&commands, |reply| Command::Backend(request, reply));
    let answer = match local.await? {
        (Some(doubt), ..) => return Ok(Absence::Unknown(doubt)),
        // This member keeps its quorum for a while after a partition, in which the other side can create the child.
        (_, _, Some(Exclusivity::Quorum { size })) => {
            // A quorum acknowledges each state, but not the spec.
            let keys = [spec].into_iter().chain(entity.map(|_| state)).collect();
            send(MembershipRequest::GetFromQuorum(keys, size)).await?
        }
        (_, false, _) => return Ok(Absence::Presumed),
        (_, true, mode) => {
            // On `memory://`, only the side that has the claims can read the epoch.
            if mode == Some(Exclusivity::Strict)
                && let failed @ Answer::Failed(_) = send(MembershipRequest::Epoch(0)).await?
            {
                failed
            } else {
                send(MembershipRequest::Get(vec![spec])).await?
            }
        }
    };

    let Answer::Got(records) = answer else {
        let error = answer.into_error();
        return Ok(if matches!(error, MembershipError::Unsupported { .. }) {
            Absence::Presumed
        } else {
            Absence::Unknown(format!("{UNCONFIRMED}: {error}"))
        });
    };

    let mut records = records.into_iter();
    let stored = records.next().flatten().map(|record| record.stamp);
    let state = records.next().flatten();
    read(&commands, move |node| {
        let is_current = stored <= node.record(&id).map(|(stamp, _)| stamp)
            && !state.is_some_and(|record| node.is_live_state(&id, &record));
        if is_current && node.child(&id).is_none() { Absence::Confirmed } else { Absence::Arriving }
    })
    .await
}

fn read<T: Send + 'static>(
    commands: &UnboundedSender<Command>,
    look: impl FnOnce(Inspect<'_>) -> T + Send + 'static,
) -> impl Future<Output = Result<T, Stopped>> {
    ask(commands, |reply: oneshot::Sender<T>| {
        Command::Read(Box::new(move |node| drop(reply.send(look(node)))))
    })
}
