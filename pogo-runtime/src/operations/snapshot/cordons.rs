//! Restores the cordoned and forgotten members.

use std::collections::BTreeSet;

use pogo_core::{
    id::MemberName,
    membership::{Expect, Put},
    node::{features::snapshot::cordon_key, is_forgotten},
    record::Record,
};

use super::{SnapshotError, target::Target};
use crate::handle::access::{AccessError, unavailable};

impl Target {
    /// Writes the cordons, and returns the names that they forget.
    ///
    /// It omits a forgotten name that is live or listed as a voter. That member is another machine, and a quorum may need it.
    pub(super) async fn restore_cordons(
        &self,
        saved: &[(MemberName, Record)],
        is_dry_run: bool,
    ) -> Result<Vec<MemberName>, SnapshotError> {
        let member = &self.member;
        member.retrying(|| member.check_synced()).await?;
        let in_use = self.names_in_use().await?;

        let mut puts = Vec::new();
        let mut forgotten = Vec::new();
        for (name, record) in saved {
            if is_forgotten(name, |_| Some(record)) {
                if in_use.contains(name) {
                    continue;
                }
                forgotten.push(name.clone());
            }
            puts.push(Put { key: cordon_key(name), record: record.clone(), expect: Expect::Newer });
        }

        if !is_dry_run {
            let stale = self.put(&puts).await?;
            forgotten.retain(|name| !stale.contains(&cordon_key(name)));
            member.retrying(|| self.check_cordons_applied()).await?;
        }
        Ok(forgotten)
    }

    async fn names_in_use(&self) -> Result<BTreeSet<MemberName>, SnapshotError> {
        let names = self.member.read(|node| {
            let mut names = node.quorum_health().map_or_default(|health| health.names.clone());
            names.extend(node.members().into_iter().map(|peer| peer.id.name));
            names
        });
        Ok(names.await?)
    }

    /// Fails with a transient error until the live members have applied their cordons, because a member would keep the
    /// children that it received earlier (R23).
    async fn check_cordons_applied(&self) -> Result<(), AccessError> {
        let member = &self.member;
        member.check_synced().await?;

        let (members, names) = member.read(|node| (node.members(), node.cordoned_names())).await?;
        if members.iter().any(|peer| !peer.cordoned && names.contains(&peer.id.name)) {
            return Err(unavailable("a member has not applied its cordon").into());
        }
        Ok(())
    }
}
