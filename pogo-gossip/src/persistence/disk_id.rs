//! The file `disk-id`, which ties a voter's seat to one unbroken log (R42).
//!
//! The file is emptied before a log is created or repaired. A directory without it was used by a member that ignored the list
//! of voters.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    path::Path,
};

use super::directory::{open, sync_dir};
use crate::voter_list::DiskId;

const FILE: &str = "disk-id";

/// Records that the log may lack records which this directory has acknowledged.
pub(super) fn invalidate(directory: &Path) -> io::Result<()> {
    open(&directory.join(FILE), OpenOptions::new().write(true).truncate(true))?.sync_all()?;
    sync_dir(directory)
}

/// Returns the id of a locked directory. If it has no valid one, stores `number` as a new id.
pub(crate) fn load(directory: &Path, number: u64) -> io::Result<DiskId> {
    let is_inherited = match fs::read(directory.join(FILE)).map(|it| parse(&it)) {
        Ok(Some(id)) => return Ok(id),
        Ok(None) => false,
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) => return Err(error),
    };
    let temporary = directory.join("disk-id.new");
    let mut file = open(&temporary, OpenOptions::new().write(true).truncate(true))?;
    writeln!(file, "{number:016x} inherited={is_inherited}")?;
    file.sync_all()?;
    fs::rename(temporary, directory.join(FILE))?;
    sync_dir(directory)?;
    Ok(DiskId { number, is_inherited })
}

/// Records that a member without `quorum=N` uses a locked directory, unless that already has an id.
pub(crate) fn waive(directory: &Path) -> io::Result<()> {
    let file = directory.join(FILE);
    if fs::metadata(&file).is_ok_and(|it| it.len() == 0) { fs::remove_file(file) } else { Ok(()) }
}

fn parse(bytes: &[u8]) -> Option<DiskId> {
    let (number, is_inherited) =
        str::from_utf8(bytes).ok()?.trim_end().split_once(" inherited=")?;
    Some(DiskId {
        number: u64::from_str_radix(number, 16).ok()?,
        is_inherited: is_inherited.parse().ok()?,
    })
}
