//! File storage with atomic writes and a lock for writers.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use pogo::backend::{
    id::{Incarnation, MemberId, MemberName},
    membership::{Backoff, MemberInfo, MembershipError},
    record::{Key, Record},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_128;

/// Age at which a member's file expires. It spans many heartbeats to tolerate a busy machine.
pub(crate) const MEMBER_TTL: Duration = Duration::from_secs(5);

/// A member's published state. Each session has its own file, so an old session cannot overwrite a
/// new one. The highest incarnation of a name wins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct MemberFile {
    pub(crate) info: MemberInfo,
    pub(crate) owned: BTreeMap<Key, Bytes>,
    /// Whether the member has left gracefully.
    pub(crate) left: bool,
}

/// The directory that stores one scope's members and records.
#[derive(Debug, Clone)]
pub(crate) struct Files(PathBuf);

impl Files {
    pub(crate) fn open(path: PathBuf) -> Result<Self, MembershipError> {
        for part in ["members", "records"] {
            fs::create_dir_all(path.join(part)).map_err(unavailable)?;
        }
        Ok(Self(path))
    }

    /// Returns the unexpired member files by name, including those of members that have left.
    pub(crate) fn members(&self) -> io::Result<BTreeMap<MemberName, MemberFile>> {
        self.latest(|path| age(path).is_some_and(|age| age < MEMBER_TTL))
    }

    /// Returns the highest incarnation recorded for `name`, even if that member is dead.
    pub(crate) fn last_incarnation(&self, name: &MemberName) -> io::Result<Option<Incarnation>> {
        let all = self.latest(|_| true)?;
        Ok(all.get(name).map(|file| file.info.id.incarnation))
    }

    fn latest(
        &self,
        counts: impl Fn(&Path) -> bool,
    ) -> io::Result<BTreeMap<MemberName, MemberFile>> {
        let mut latest: BTreeMap<MemberName, MemberFile> = BTreeMap::new();
        for (path, file) in read_all::<MemberFile>(&self.0.join("members"))? {
            let known = latest.get(&file.info.id.name);
            let is_later = |it: &MemberFile| it.info.id.incarnation < file.info.id.incarnation;
            if counts(&path) && known.is_none_or(is_later) {
                latest.insert(file.info.id.name.clone(), file);
            }
        }
        Ok(latest)
    }

    pub(crate) fn write_member(&self, file: &MemberFile) -> io::Result<()> {
        let MemberId { name, incarnation, .. } = &file.info.id;
        write(&self.path("members", &format!("{incarnation} {name}")), file)
    }

    pub(crate) fn records(&self) -> io::Result<BTreeMap<Key, Record>> {
        Ok(read_all(&self.0.join("records"))?.into_iter().map(|(_, record)| record).collect())
    }

    pub(crate) fn record(&self, key: &Key) -> io::Result<Option<Record>> {
        let entry: Option<(Key, Record)> = read(&self.path("records", key.as_str()))?;
        Ok(entry.map(|(_, record)| record))
    }

    pub(crate) fn write_record(&self, key: &Key, record: &Record) -> io::Result<()> {
        write(&self.path("records", key.as_str()), &(key, record))
    }

    /// Acquires the writer lock, retrying with jittered backoff.
    pub(crate) async fn lock(&self) -> Result<Lock, MembershipError> {
        let path = self.0.join("lock");
        let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));
        loop {
            match OpenOptions::new().write(true).create_new(true).open(&path) {
                Ok(_) => return Ok(Lock(path)),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    // The process id provides enough jitter to separate competing processes.
                    sleep(backoff.next_delay(u64::from(std::process::id()) << 16)).await;
                }
                Err(error) => return Err(unavailable(error)),
            }
        }
    }

    /// Returns the path for `name`, which is hashed because it may not be a valid file name.
    fn path(&self, part: &str, name: &str) -> PathBuf {
        self.0.join(part).join(format!("{:032x}", xxh3_128(name.as_bytes())))
    }
}

/// Guard for the writer lock. Dropping it removes the lock file.
#[derive(Debug)]
pub(crate) struct Lock(PathBuf);

impl Drop for Lock {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.0));
    }
}

/// Wraps an I/O error as `Unavailable`, which means that the request was not applied.
pub(crate) fn unavailable(error: impl std::fmt::Display) -> MembershipError {
    MembershipError::Unavailable { backend: "directory", reason: error.to_string() }
}

fn age(path: &Path) -> Option<Duration> {
    // A modification time in the future counts as age zero.
    Some(fs::metadata(path).ok()?.modified().ok()?.elapsed().unwrap_or_default())
}

fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn read_all<T: DeserializeOwned>(directory: &Path) -> io::Result<Vec<(PathBuf, T)>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_none() {
            all.extend(read(&path)?.map(|content| (path, content)));
        }
    }
    Ok(all)
}

/// Replaces the file atomically by writing a temporary file and renaming it.
fn write<T: Serialize>(path: &Path, content: &T) -> io::Result<()> {
    let next = path.with_extension("next");
    fs::write(&next, serde_json::to_vec(content)?)?;
    fs::rename(next, path)
}
