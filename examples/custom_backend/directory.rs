//! A backend that stores one heartbeat file per member and one file per shared record.
//!
//! A member's owned records are all in its own file, so readers see updates atomically and in
//! order. Shared records are compared and written under a lock. The I/O is blocking, which is
//! acceptable for small local files; a network file system would need `spawn_blocking`.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use pogo::backend::{
    id::{MemberId, MemberName},
    membership::{
        Capabilities, Durability, Guarantee, Join, MemberInfo, MemberStatus, Membership,
        MembershipError, OwnedUpdate, Presence, Put, PutOutcome, Session, SharedRecords,
    },
    record::{Key, Record},
    time::Timestamp,
};
use tokio::{
    task::{JoinSet, yield_now},
    time::sleep,
};

use crate::{
    feed,
    files::{Files, MEMBER_TTL, MemberFile, unavailable},
};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum size of a record value, in bytes.
const MAX_VALUE_BYTES: usize = 2 * 1024 * 1024;

/// The backend, identified by its root directory.
#[derive(Debug)]
pub(crate) struct Directory(PathBuf);

/// One membership session. Dropping it stops the heartbeat, so other members see a crash.
#[derive(Debug)]
struct DirectorySession {
    files: Files,
    own_file: OwnFile,
    _heartbeat: JoinSet<()>,
}

/// The contents of this member's file, or `None` after the session has ended.
#[derive(Debug, Clone)]
pub(crate) struct OwnFile(Arc<Mutex<Option<MemberFile>>>);

impl Directory {
    pub(crate) fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }
}

#[async_trait]
impl Membership for Directory {
    fn name(&self) -> &'static str {
        "directory"
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities =
            Capabilities::least(MEMBER_TTL + feed::POLL_INTERVAL, 3 * feed::POLL_INTERVAL);
        capabilities.max_value_bytes = MAX_VALUE_BYTES;
        capabilities.durability = Durability::Disk;
        capabilities.compare_and_set = Guarantee::Linearizable;
        capabilities
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        let files = Files::open(self.0.join(join.cluster.as_str()).join(join.scope.as_str()))?;
        let lock = files.lock().await?;
        let name = choose(&files, &join)?;
        let last = files.last_incarnation(&name).map_err(unavailable)?.unwrap_or_default();
        let incarnation = last.at_start(join.clock.now().wall);
        let me = MemberId { name, incarnation, boot: join.boot };
        let metadata = Arc::new(join.metadata);
        let info = MemberInfo { id: me.clone(), status: MemberStatus::Joining, metadata };
        let session =
            DirectorySession::begin(&files, MemberFile { info, owned: [].into(), left: false })?;
        drop(lock);
        let session = Arc::new(session);
        let events = Box::pin(feed::watch(files, me.clone(), session.own_file.clone()));
        Ok(Session {
            me,
            presence: Arc::<DirectorySession>::clone(&session),
            records: session,
            claims: None,
            events,
        })
    }
}

/// Returns the requested member name, adding the lowest free suffix if the join allows that.
fn choose(files: &Files, join: &Join) -> Result<MemberName, MembershipError> {
    let members = files.members().map_err(unavailable)?;
    let is_taken = |name: &MemberName| {
        let taken = members.get(name).filter(|file| !file.left);
        taken.is_some_and(|file| file.info.id.boot != join.boot)
    };
    join.name.choose(is_taken)
}

impl DirectorySession {
    fn begin(files: &Files, file: MemberFile) -> Result<Self, MembershipError> {
        files.write_member(&file).map_err(unavailable)?;
        let own_file = OwnFile(Arc::new(Mutex::new(Some(file))));
        let mut heartbeat = JoinSet::new();
        heartbeat.spawn({
            let files = files.clone();
            let own_file = own_file.clone();
            async move {
                loop {
                    sleep(HEARTBEAT_INTERVAL).await;
                    if let Some(file) = &*own_file.lock() {
                        // If writes keep failing, the file expires and this member is declared
                        // failed.
                        drop(files.write_member(file));
                    }
                }
            }
        });
        Ok(Self { files: files.clone(), own_file, _heartbeat: heartbeat })
    }

    async fn change(
        &self,
        change: impl FnOnce(&mut MemberFile) + Send,
    ) -> Result<(), MembershipError> {
        // Yield so that a burst of updates cannot starve the heartbeat task.
        yield_now().await;
        let mut own_file = self.own_file.lock();
        let file = own_file.as_mut().ok_or(MembershipError::SessionEnded)?;
        change(file);
        self.files.write_member(file).map_err(unavailable)
    }
}

impl OwnFile {
    fn lock(&self) -> MutexGuard<'_, Option<MemberFile>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the session. The file is no longer written and will expire.
    pub(crate) fn end(&self) {
        *self.lock() = None;
    }

    fn has_ended(&self) -> bool {
        self.lock().is_none()
    }
}

#[async_trait]
impl Presence for DirectorySession {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        self.change(|file| file.info.status = status).await
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        check_sizes(batch.iter().map(|update| &update.value))?;
        self.change(|file| {
            for OwnedUpdate { key, value } in batch {
                match value {
                    Some(value) => drop(file.owned.insert(key, value)),
                    None => drop(file.owned.remove(&key)),
                }
            }
        })
        .await
    }

    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        let mut members = self.files.members().map_err(unavailable)?;
        let file = members.remove(&member.name);
        let file = file.filter(|file| file.info.id == *member && !file.left);
        let owned = file.map(|file| file.owned).unwrap_or_default();
        Ok(keys.iter().map(|key| owned.get(key).cloned()).collect())
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        None
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        self.change(|file| file.left = true).await?;
        // Stop the heartbeat. The file shows the departure until it expires.
        self.own_file.end();
        Ok(())
    }
}

#[async_trait]
impl SharedRecords for DirectorySession {
    async fn put(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError> {
        check_sizes(batch.iter().map(|put| &put.record.value))?;
        let _lock = self.files.lock().await?;
        if self.own_file.has_ended() {
            return Err(MembershipError::SessionEnded);
        }
        batch.iter().map(|put| put_one(&self.files, put)).collect()
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError> {
        keys.iter().map(|key| self.files.record(key).map_err(unavailable)).collect()
    }
}

fn put_one(files: &Files, put: &Put) -> Result<PutOutcome, MembershipError> {
    let current = files.record(&put.key).map_err(unavailable)?;
    if let Some(outcome) = put.judge(current.as_ref()) {
        return Ok(outcome);
    }
    files.write_record(&put.key, &put.record).map_err(unavailable)?;
    Ok(PutOutcome::Applied)
}

/// Rejects the whole batch if any value is too large.
fn check_sizes<'a>(values: impl Iterator<Item = &'a Option<Bytes>>) -> Result<(), MembershipError> {
    let longest = values.flatten().map(Bytes::len).max().unwrap_or_default();
    if longest > MAX_VALUE_BYTES {
        Err(MembershipError::TooLarge { len: longest, max: MAX_VALUE_BYTES })
    } else {
        Ok(())
    }
}
