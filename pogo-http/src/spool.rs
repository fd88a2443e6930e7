//! Temporary storage for a snapshot that is being transferred, so that it can be verified before it is used.

use std::{
    fmt,
    fs::File,
    io::{self, Cursor, Read, Seek, SeekFrom, Write},
    path::Path,
};

use pogo_runtime::ClusterSnapshot;

/// How many of the first bytes are checked. It exceeds the length of the header.
const START_BYTES: usize = 64;

trait Storage: Read + Write + Seek + Send {}

impl<T: Read + Write + Seek + Send> Storage for T {}

/// A private, unnamed file that is deleted on drop. A write fails with [`io::ErrorKind::InvalidData`] as soon as the
/// content cannot be a snapshot.
pub struct Spool {
    storage: Box<dyn Storage>,
    is_in_memory: bool,
    start: Vec<u8>,
}

impl Spool {
    /// Creates a spool in `directory`. Uses memory if that fails, as it does in an empty or read-only container.
    pub fn new(directory: &Path) -> Self {
        tempfile::tempfile_in(directory).map_or_else(|_error| Self::in_memory(), Self::from)
    }

    fn in_memory() -> Self {
        let storage = Box::new(Cursor::new(Vec::<u8>::new()));
        Self { storage, is_in_memory: true, start: Vec::new() }
    }

    pub(crate) const fn is_in_memory(&self) -> bool {
        self.is_in_memory
    }
}

impl From<File> for Spool {
    fn from(file: File) -> Self {
        Self { storage: Box::new(file), is_in_memory: false, start: Vec::new() }
    }
}

impl Write for Spool {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.start.extend(buf.iter().take(START_BYTES - self.start.len()));
        ClusterSnapshot::check_header(&self.start)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        self.storage.write_all(buf)?;
        Ok(buf.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.storage.flush()
    }
}

impl Read for Spool {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.storage.read(buf)
    }
}

impl Seek for Spool {
    fn seek(&mut self, pos: SeekFrom) -> io::Result<u64> {
        self.storage.seek(pos)
    }
}

impl fmt::Debug for Spool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spool").field("is_in_memory", &self.is_in_memory).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spool_leaves_no_file_and_works_without_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        for (path, is_in_memory) in [(dir.path().to_owned(), false), (dir.path().join("no"), true)]
        {
            let mut spool = Spool::new(&path);
            let mut content = String::new();
            assert_eq!(spool.is_in_memory(), is_in_memory);
            spool.write_all(b"pogo snap").unwrap();
            spool.write_all(b"shot 1\nrest").unwrap();
            spool.rewind().unwrap();
            spool.read_to_string(&mut content).unwrap();
            assert_eq!(content, "pogo snapshot 1\nrest");
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
