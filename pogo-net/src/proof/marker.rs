//! A *marker* is a locked file in shared memory. A later process on the same machine that gets the lock knows that the marker's
//! process has ended.
//!
//! The lock is [pinned](DescriptorPin), and has no descriptor. The file gets its name only after that, and loses the name before the
//! pin is released. A marker that has its name but no lock therefore belongs to an address space that is gone.

use std::{
    fs::{self, File, TryLockError},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use pogo_backend::random;
use pogo_core::id::BootId;

use crate::sys::{self, DescriptorPin};

/// The directory of all markers. The containers of a Kubernetes pod share it, and it outlasts their restarts.
pub(crate) const DIRECTORY: &str = "/dev/shm";
const PREFIX: &str = "pogo-";
/// How long the marker of a dead process remains after its discovery. This exceeds the longest lease.
const RETENTION: Duration = Duration::from_mins(15);
/// The modification time of a marker until its process is found to be dead.
const UNDISCOVERED: SystemTime = SystemTime::UNIX_EPOCH;

/// The marker of a live process. Dropping it proves nothing.
#[derive(Debug)]
pub(crate) struct Marker {
    path: PathBuf,
    pin: DescriptorPin,
}

impl Marker {
    pub(crate) fn create(directory: &Path, boot: BootId) -> io::Result<Self> {
        let path = path_of(directory, boot);
        let temporary = path.with_extension(u64::from_le_bytes(random()?).to_string());
        let file = sys::create_private_file(&temporary)?;

        let pinned =
            Self::lock(file, boot).and_then(|pin| fs::rename(&temporary, &path).map(|()| pin));
        let pin = pinned.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        Ok(Self { path, pin })
    }

    fn lock(mut file: File, boot: BootId) -> io::Result<DescriptorPin> {
        file.write_all(&boot.bits().to_le_bytes())?;
        file.set_modified(UNDISCOVERED)?;
        file.try_lock()?;
        DescriptorPin::new(&file)
    }
}

impl Drop for Marker {
    fn drop(&mut self) {
        // If the file may still have its name, the lock stays until the process ends.
        let is_own = sys::open_own_memory_file(&self.path).is_ok_and(|file| self.pin.is_of(&file));
        if is_own && fs::remove_file(&self.path).is_ok() {
            self.pin.release();
        }
    }
}

fn path_of(directory: &Path, boot: BootId) -> PathBuf {
    directory.join(format!("{PREFIX}{boot}"))
}

/// Returns whether the process `boot` has a marker, and still holds its lock.
pub(crate) fn is_locked(directory: &Path, boot: BootId) -> bool {
    let marker = sys::open_own_memory_file(&path_of(directory, boot));
    marker.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Returns the processes whose markers prove their death, in any cluster. Removes the markers that no member needs any longer.
pub(crate) fn dead_processes(directory: &Path) -> Vec<BootId> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();

    let inspect = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let digits = name.to_str()?.strip_prefix(PREFIX)?;
        let boot = BootId::from_random(u128::from_str_radix(digits, 16).ok()?);

        let file = sys::open_own_memory_file(&entry.path()).ok()?;
        proves_death(&file, boot).then(|| {
            drop(age(&file, &entry.path()));
            boot
        })
    };
    entries.filter_map(inspect).collect()
}

fn proves_death(mut file: &File, boot: BootId) -> bool {
    // Another user may be able to link one marker under the name of another.
    let mut content = [0; 16];
    let is_of_boot = file.read_exact(&mut content).is_ok() && content == boot.bits().to_le_bytes();

    // A live process may have removed its marker since it was opened, so the name is checked after the lock.
    is_of_boot && file.try_lock_shared().is_ok() && sys::has_name(file)
}

/// Starts the retention of a dead process's marker, or ends it.
fn age(file: &File, path: &Path) -> io::Result<()> {
    let discovered_at = file.metadata()?.modified()?;

    if discovered_at == UNDISCOVERED {
        file.set_modified(SystemTime::now())
    } else if discovered_at.elapsed().is_ok_and(|elapsed| elapsed > RETENTION) {
        fs::remove_file(path)
    } else {
        Ok(())
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    const BOOT: BootId = BootId::from_random(7);

    /// Returns a private directory with the marker of a process that has ended, and the marker's path.
    fn after_a_death() -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::tempdir_in(DIRECTORY).unwrap();
        let mut marker = Marker::create(directory.path(), BOOT).unwrap();
        assert_eq!(dead_processes(directory.path()), []);
        assert!(is_locked(directory.path(), BOOT));

        // The kernel releases the pin, and runs no destructor.
        marker.pin.release();
        assert!(!is_locked(directory.path(), BOOT));
        (directory, std::mem::take(&mut marker.path))
    }

    #[test]
    fn marker_proves_a_death_until_its_retention_ends() {
        let (directory, path) = after_a_death();
        for _ in 0..2 {
            assert_eq!(dead_processes(directory.path()), [BOOT]);
        }

        File::open(&path).unwrap().set_modified(SystemTime::now() - RETENTION * 2).unwrap();
        dead_processes(directory.path());
        assert!(!path.exists());
    }

    #[test]
    fn dropped_marker_is_no_proof_even_for_a_reader_that_has_opened_it() {
        let directory = tempfile::tempdir_in(DIRECTORY).unwrap();
        let marker = Marker::create(directory.path(), BOOT).unwrap();
        let opened = sys::open_own_memory_file(&marker.path).unwrap();

        drop(marker);
        assert!(!proves_death(&opened, BOOT));
        opened.try_lock_shared().unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn link_to_a_marker_proves_nothing_about_another_process() {
        let (directory, path) = after_a_death();
        let name =
            |number| directory.path().join(format!("{PREFIX}{}", BootId::from_random(number)));
        fs::hard_link(&path, name(8)).unwrap();
        std::os::unix::fs::symlink(&path, name(9)).unwrap();

        assert_eq!(dead_processes(directory.path()), [BOOT]);
    }

    /// The locks of another file system may not be shared between all machines or sandboxes that see its files.
    #[test]
    fn file_outside_shared_memory_is_refused() {
        let error = sys::open_own_memory_file(Path::new("/proc/self/status")).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
    }
}
