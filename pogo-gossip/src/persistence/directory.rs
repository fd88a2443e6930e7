//! The data directory: locking, log recovery and atomic file replacement.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{self, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use pogo_core::id::ClusterName;

use super::{
    disk_id,
    frames::{Extent, decode, encode, first, frame, frame_length, read},
    peers_file,
    writer::Disk,
};
use crate::{
    LOG,
    shared_records::{Change, SharedStore},
};

const MAGIC: &[u8; 8] = b"pogodata";
const VERSION: u32 = 1;
/// File offset of the frame that contains the cluster name.
const CLUSTER_NAME_OFFSET: u64 = 12;
/// Upper bound on the size of the file header, including the cluster-name frame.
const MAX_HEADER_BYTES: u64 = 4096;
/// The start of the file name of a damaged log's copy.
const BACKUP_PREFIX: &str = "records.damaged-";
/// How long such a copy is kept. It has records that may have been deleted since.
const BACKUP_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// Error opening the data directory. The stored records are left unchanged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DataDirError {
    /// The directory is locked. Two processes would overwrite each other's records.
    #[error("data directory {path} is already in use: give each process its own directory")]
    InUse { path: PathBuf },
    /// The `records` file is not a Pogo log.
    #[error("{file} is not a Pogo data file: set `data` to another directory")]
    Foreign { file: PathBuf },
    /// The log was written in a newer format.
    #[error(
        "{file} has format version {found}, but this build supports version {VERSION}: run the \
         Pogo release that wrote it, or set `data` to another directory"
    )]
    Version { file: PathBuf, found: u32 },
    /// The log belongs to another cluster.
    #[error(
        "data directory {path} belongs to cluster {found:?}: use another directory for {wanted:?}"
    )]
    Cluster { path: PathBuf, found: ClusterName, wanted: ClusterName },
    /// An I/O operation failed.
    #[error("data directory {path} cannot be used: {source}")]
    System { path: PathBuf, source: io::Error },
}

/// A data directory that this process has locked exclusively.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    cluster: ClusterName,
    log: File,
    /// The replacement log, while a compaction is in progress.
    next: Option<File>,
    /// Exclusive file lock, which the OS releases when the process exits.
    _lock: File,
}

impl DataDir {
    /// Creates the directory if needed, locks it and loads its records.
    pub(crate) fn open(
        path: &Path,
        cluster: &ClusterName,
    ) -> Result<(Self, SharedStore), DataDirError> {
        let system = |source| DataDirError::System { path: path.to_owned(), source };
        create_dir(path).map_err(system)?;
        let lock = open(&path.join("lock"), OpenOptions::new().write(true)).map_err(system)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(DataDirError::InUse { path: path.to_owned() });
            }
            Err(TryLockError::Error(error)) => return Err(system(error)),
        }
        let file = path.join("records");
        if !file.try_exists().map_err(system)? {
            disk_id::invalidate(path).map_err(system)?;
            let log = begin(path, cluster).and_then(|next| finish(path, &next).map(|()| next));
            let log = log.map_err(system)?;
            let dir = Self::of(path, cluster, log, lock);
            return Ok((dir, SharedStore::default()));
        }
        let mut log = OpenOptions::new().read(true).append(true).open(&file).map_err(system)?;
        let head = check_header(&log, path, cluster)?;
        log.seek(SeekFrom::Start(head)).map_err(system)?;
        let mut records = SharedStore::default();
        let extent = read(&log, |payload| {
            let changes = decode(payload);
            let is_known = changes.is_some();
            records.repeat(changes.into_iter().flatten());
            is_known
        });
        let mut dir = Self::of(path, cluster, log, lock);
        // A crash during a compaction leaves the replacement log behind.
        dir.abandon();
        let repaired = extent.and_then(|it| {
            let end = it.end + head;
            let damaged = it.damaged + u64::from(head == CLUSTER_NAME_OFFSET);
            dir.repair(Extent { end, damaged, ..it }, &records)
        });
        repaired.map_err(system)?;
        // A killed process may have left records or a rename in the page cache. This process acknowledges such records
        // without writing them again.
        dir.log.sync_all().and_then(|()| sync_dir(path)).map_err(system)?;
        Ok((dir, records))
    }

    fn of(path: &Path, cluster: &ClusterName, log: File, lock: File) -> Self {
        let path = path.to_owned();
        let cluster = cluster.clone();
        Self { path, cluster, log, next: None, _lock: lock }
    }

    /// Truncates a torn final write. If earlier frames are corrupt, backs up the log and rewrites
    /// it from the readable records.
    fn repair(&mut self, extent: Extent, records: &SharedStore) -> io::Result<()> {
        let Extent { end, damaged, torn } = extent;
        let path = self.path.display();
        if damaged > 0 {
            let aside = self.unused_backup_path()?;
            // On some systems, `fs::copy` keeps the modification time, from which the backup's age counts.
            let mut backup = open(&aside, OpenOptions::new().write(true))?;
            io::copy(&mut File::open(self.path.join("records"))?, &mut backup)?;
            backup.sync_all()?;
            // This also syncs the backup's entry in the directory.
            disk_id::invalidate(&self.path)?;
            tracing::error!(
                target: LOG,
                %path,
                damaged,
                records = records.len(),
                aside = %aside.display(),
                "the data file is damaged and some records may be lost; saved a backup copy for 7 days"
            );
            return self.rewrite(records);
        }
        if torn > 0 {
            tracing::info!(
                target: LOG,
                %path,
                torn,
                "truncating an incomplete write at the end of the data file"
            );
            // Windows cannot truncate a file through an append-only handle.
            let log = OpenOptions::new().write(true).open(self.path.join("records"))?;
            log.set_len(end)?;
            log.sync_all()?;
        }
        Ok(())
    }

    fn unused_backup_path(&self) -> io::Result<PathBuf> {
        let mut names = (1..).map(|number| self.path.join(format!("{BACKUP_PREFIX}{number}")));
        let is_taken = |name: &PathBuf| name.try_exists().unwrap_or(false);
        names.find(|name| !is_taken(name)).ok_or_else(|| io::ErrorKind::AlreadyExists.into())
    }

    fn rewrite(&mut self, records: &SharedStore) -> io::Result<()> {
        self.begin()?;
        let mut bytes = Vec::new();
        encode(&records.graves(), &mut bytes);
        let mut after = None;
        let mut more = true;
        while more {
            let page = records.page(after.as_ref());
            more = page.more;
            after = page.records.last().map(|(key, _)| key.clone());
            let changes = page.records.into_iter().map(|(key, it)| Change::Merged(key, it));
            encode(&changes.collect::<Vec<_>>(), &mut bytes);
            self.add(&bytes)?;
            bytes.clear();
        }
        self.replace()
    }

    /// Returns the saved peer addresses. They are only a hint, so an unreadable file yields none.
    pub(super) fn load_peers(&self) -> Vec<String> {
        let file = self.path.join("peers");
        let mut bytes = Vec::new();
        let read =
            File::open(&file).and_then(|it| it.take(peers_file::MAX_BYTES).read_to_end(&mut bytes));
        let reason = match read.map(|_| peers_file::decode(&bytes)) {
            Ok(Some(addresses)) => return addresses,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
            Ok(None) => "the file is damaged or has an unknown format".to_owned(),
            Err(error) => error.to_string(),
        };
        let file = file.display();
        tracing::warn!(target: LOG, %file, reason, "cannot load the addresses of former peers; using only the seeds");
        Vec::new()
    }

    /// Returns the size of the log in bytes.
    pub(crate) fn length(&self) -> io::Result<u64> {
        Ok(self.log.metadata()?.len())
    }
}

impl Disk for DataDir {
    fn append(&mut self, frames: &[u8]) -> io::Result<()> {
        self.log.write_all(frames)?;
        self.log.sync_data()
    }

    fn begin(&mut self) -> io::Result<()> {
        self.next = None;
        self.next = Some(begin(&self.path, &self.cluster)?);
        Ok(())
    }

    fn add(&mut self, frames: &[u8]) -> io::Result<()> {
        let next = self.next.as_mut().ok_or(io::ErrorKind::NotFound)?;
        next.write_all(frames)?;
        next.sync_data()
    }

    fn replace(&mut self) -> io::Result<()> {
        let next = self.next.take().ok_or(io::ErrorKind::NotFound)?;
        finish(&self.path, &next)?;
        self.log = next;
        Ok(())
    }

    fn abandon(&mut self) {
        self.next = None;
        // A leftover file is harmless: the next compaction overwrites it.
        drop(fs::remove_file(self.path.join("records.new")));
    }

    fn save_peers(&mut self, addresses: &[String]) -> io::Result<()> {
        let temporary = self.path.join("peers.new");
        let mut file = open(&temporary, OpenOptions::new().write(true).truncate(true))?;
        file.write_all(&peers_file::encode(addresses))?;
        file.sync_all()?;
        fs::rename(temporary, self.path.join("peers"))?;
        sync_dir(&self.path)
    }

    fn delete_expired_backups(&mut self) -> io::Result<()> {
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = entry.file_name();
            let number = name.to_str().and_then(|it| it.strip_prefix(BACKUP_PREFIX));
            if number.is_some_and(|it| it.parse::<u32>().is_ok())
                && entry.metadata()?.modified()?.elapsed().is_ok_and(|age| age >= BACKUP_LIFETIME)
            {
                fs::remove_file(entry.path())?;
                let file = entry.path().display().to_string();
                tracing::info!(target: LOG, file, "deleted the backup of a damaged data file after 7 days");
            }
        }
        Ok(())
    }
}

/// Creates the directory with owner-only permissions.
fn create_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)?;
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    sync_dir(parent.unwrap_or_else(|| Path::new(".")))
}

/// Opens a file, creating it with owner-only permissions if needed.
pub(super) fn open(file: &Path, options: &mut OpenOptions) -> io::Result<File> {
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(options, 0o600);
    options.create(true).open(file)
}

/// Creates the replacement log and writes its header.
fn begin(path: &Path, cluster: &ClusterName) -> io::Result<File> {
    let file = path.join("records.new");
    match fs::remove_file(&file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut next = open(&file, OpenOptions::new().read(true).append(true))?;
    let mut head = MAGIC.to_vec();
    head.extend_from_slice(&VERSION.to_le_bytes());
    frame(cluster.as_str().as_bytes(), &mut head);
    next.write_all(&head)?;
    Ok(next)
}

/// Fsyncs the replacement log and renames it into place. After a power failure, either the old or
/// the new log is intact.
fn finish(path: &Path, next: &File) -> io::Result<()> {
    next.sync_all()?;
    fs::rename(path.join("records.new"), path.join("records"))?;
    sync_dir(path)
}

/// Fsyncs a directory to make its entries durable.
pub(super) fn sync_dir(path: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) }
}

/// Checks the log's format and cluster name, and returns the offset of the first change. If the
/// name frame is corrupt, returns that frame's offset instead.
fn check_header(log: &File, path: &Path, wanted: &ClusterName) -> Result<u64, DataDirError> {
    let mut head = Vec::new();
    let read = log.take(MAX_HEADER_BYTES).read_to_end(&mut head);
    read.map_err(|source| DataDirError::System { path: path.to_owned(), source })?;
    let file = || path.join("records");
    let rest = head.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk);
    let (version, rest) = rest.ok_or_else(|| DataDirError::Foreign { file: file() })?;
    let found = u32::from_le_bytes(*version);
    if found != VERSION {
        return Err(DataDirError::Version { file: file(), found });
    }
    let Some(name) = first(rest) else { return Ok(CLUSTER_NAME_OFFSET) };
    let found = str::from_utf8(name).ok().and_then(|name| ClusterName::new(name).ok());
    match found {
        Some(found) if found != *wanted => {
            Err(DataDirError::Cluster { path: path.to_owned(), found, wanted: wanted.clone() })
        }
        Some(_) => Ok(CLUSTER_NAME_OFFSET + frame_length(name) as u64),
        None => Ok(CLUSTER_NAME_OFFSET),
    }
}
