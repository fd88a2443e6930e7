//! The reads and writes of a restore. They include a quorum if the restore needs one.

use pogo_core::{
    id::ChildId,
    membership::{MembershipRequest, Put},
    mutant::is_mutated,
    node::features::snapshot::{SavedChild, Stored},
    record::Key,
};

use super::{SnapshotError, marker, target::Target};
use crate::handle::access::AccessError;

impl Target {
    /// Decides whether the restore needs a quorum, and checks that one responds. The check is a read, because a failed
    /// write would stay in this member's replica and spread later.
    pub(super) async fn require_quorum(
        &mut self,
        has_quorum_children: bool,
        is_whole: bool,
    ) -> Result<(), SnapshotError> {
        let quorum = self.member.read(move |node| {
            let seals = is_whole && node.quorum_health().is_some_and(|health| health.has_list);
            node.restore_quorum().filter(|_| has_quorum_children || seals)
        });
        self.quorum = quorum.await?.filter(|_| !is_mutated("restore needs no quorum"));

        match self.fetch_from_quorum(vec![Key::new(marker::KEY)]).await {
            Err(AccessError::Backend(error)) => {
                Err(SnapshotError::NoQuorum { reason: error.to_string() })
            }
            result => Ok(result?),
        }
    }

    /// Brings the records to the local replica, which the next plain read includes.
    async fn fetch_from_quorum(&self, keys: Vec<Key>) -> Result<(), AccessError> {
        let Some(size) = self.quorum else { return Ok(()) };

        let read =
            || self.member.read_records(MembershipRequest::GetFromQuorum(keys.clone(), size));
        self.member.retrying(read).await.map(drop)
    }

    pub(super) async fn get_children(&self, ids: &[ChildId]) -> Result<Vec<Stored>, AccessError> {
        let member = &self.member;
        member.retrying(|| member.check_synced()).await?;

        self.fetch_from_quorum(ids.iter().flat_map(SavedChild::keys).collect()).await?;
        member.retrying(|| member.get_children(ids)).await
    }

    /// Writes records, and returns the keys of those that lost to a stored record.
    pub(super) async fn put(&self, puts: &[Put]) -> Result<Vec<Key>, AccessError> {
        self.member.retrying(|| self.member.put_records_to(self.quorum, puts)).await
    }
}
