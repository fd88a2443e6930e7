//! Credentials that are read again for each connection, so that they can be rotated.

use std::{
    fmt, io,
    path::{self, Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{task::spawn_blocking, time::timeout};

use super::secrets::read_file;
use crate::{LOG, store::lock};

/// How long a connection attempt waits for the file system.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Stores a file's content in the value.
type Update<T> = fn(&mut T, Vec<u8>);

/// A login or TLS settings, parts of which come from files. Clones share the last value read.
/// `Debug` shows only the file names.
#[derive(Clone)]
pub struct Reloading<T> {
    last: Arc<Mutex<T>>,
    files: Vec<(PathBuf, Update<T>)>,
}

impl<T: Clone> Reloading<T> {
    /// Wraps a value that never changes.
    pub fn fixed(value: T) -> Self {
        Self { last: Arc::new(Mutex::new(value)), files: Vec::new() }
    }

    /// Adds a file to reload. A pipe is skipped, because it can be read only once.
    pub(super) fn with_file(mut self, file: Option<&str>, update: Update<T>) -> Self {
        let file = file.and_then(|file| path::absolute(file).ok()).filter(|file| file.is_file());
        self.files.extend(file.map(|file| (file, update)));
        self
    }

    /// Returns the last value read, without accessing the files.
    pub fn last(&self) -> T {
        lock(&self.last).clone()
    }

    /// Reads the files and returns the current value. If a file is unreadable or empty, as it may
    /// be during a rotation, this logs a warning and uses its previous content.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn reload(&self) -> T {
        for (file, update) in &self.files {
            match read(file).await {
                Ok(content) => update(&mut lock(&self.last), content),
                Err(error) => tracing::warn!(
                    target: LOG,
                    file = %file.display(),
                    %error,
                    "cannot reload a credentials file; using its previous content"
                ),
            }
        }
        self.last()
    }
}

async fn read(file: &Path) -> io::Result<Vec<u8>> {
    let file = file.to_owned();
    let content = timeout(READ_TIMEOUT, spawn_blocking(move || read_file(&file))).await???;
    if content.is_empty() { Err(io::Error::other("the file is empty")) } else { Ok(content) }
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files: Vec<_> = self.files.iter().map(|(file, _)| file).collect();
        f.debug_struct("Reloading").field("files", &files).finish_non_exhaustive()
    }
}
