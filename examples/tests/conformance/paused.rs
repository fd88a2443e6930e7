//! Injects faults between a member and its store. Delays pass on the paused clock.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use pogo::backend::id::MemberName;
use tokio::time::sleep;

use super::store::{Commit, Result, Revision, Row, Store, ambiguous, unavailable};

/// The faults of one member's connection.
#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) is_cut: bool,
    pub(super) reply_delay: Duration,
    pub(super) drops_replies: bool,
    /// Whether the next unread log entry is discarded.
    pub(super) loses_entry: bool,
}

#[derive(Debug, Default)]
pub(super) struct Links(Mutex<BTreeMap<MemberName, Link>>);

impl Links {
    pub(super) fn with<T>(&self, member: &MemberName, access: impl FnOnce(&mut Link) -> T) -> T {
        access(self.0.lock().expect("no panic under this lock").entry(member.clone()).or_default())
    }

    pub(super) fn set_all_cut(&self, is_cut: bool) {
        for link in self.0.lock().expect("no panic under this lock").values_mut() {
            link.is_cut = is_cut;
        }
    }
}

#[derive(Debug)]
pub(super) struct FaultyStore {
    pub(super) store: Arc<dyn Store>,
    pub(super) links: Arc<Links>,
    pub(super) member: MemberName,
}

impl FaultyStore {
    fn link<T>(&self, access: impl FnOnce(&mut Link) -> T) -> T {
        self.links.with(&self.member, access)
    }

    async fn send<T>(&self, request: impl Future<Output = Result<T>>) -> Result<T> {
        if self.link(|link| link.is_cut) {
            return Err(unavailable("the store is unreachable"));
        }
        let response = request.await;

        let delay = self.link(|link| link.reply_delay);
        if !delay.is_zero() {
            sleep(delay).await;
        }
        if self.link(|link| link.drops_replies) {
            Err(ambiguous("the reply is lost"))
        } else {
            response
        }
    }
}

#[warn(clippy::missing_trait_methods)]
#[async_trait]
impl Store for FaultyStore {
    async fn get(&self, scope: &str, keys: Vec<String>) -> Result<Vec<Option<Row>>> {
        self.send(self.store.get(scope, keys)).await
    }

    async fn list(&self, scope: &str, prefix: &str) -> Result<(Revision, Vec<(String, Row)>)> {
        self.send(self.store.list(scope, prefix)).await
    }

    async fn commit(&self, scope: &str, commit: Commit) -> Result<Option<Revision>> {
        self.send(self.store.commit(scope, commit)).await
    }

    async fn log(&self, scope: &str, after: Revision) -> Result<Vec<Row>> {
        let mut entries = self.send(self.store.log(scope, after)).await?;
        if !entries.is_empty() && self.link(|link| mem::take(&mut link.loses_entry)) {
            entries.remove(0);
            // The member sees the gap only if a later entry follows it.
            self.link(|link| link.loses_entry = entries.is_empty());
        }
        Ok(entries)
    }
}
