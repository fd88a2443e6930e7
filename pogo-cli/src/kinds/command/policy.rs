//! The programs that this member allows.

use std::{collections::BTreeSet, fs, io};

use serde::Deserialize;

use super::{CommandError, args::check_program};

/// Programs that a member may run, by absolute path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct AllowedPrograms(pub(super) BTreeSet<String>);

impl TryFrom<Vec<String>> for AllowedPrograms {
    type Error = CommandError;

    fn try_from(programs: Vec<String>) -> Result<Self, CommandError> {
        programs.iter().try_for_each(|program| check_program(program))?;
        Ok(Self(programs.into_iter().collect()))
    }
}

/// Checks that `program` is an executable file.
pub(super) fn find(program: &str) -> io::Result<()> {
    let file = fs::metadata(program)?;
    #[cfg(unix)]
    let can_run = std::os::unix::fs::MetadataExt::mode(&file) & 0o111 != 0;
    #[cfg(not(unix))]
    let can_run = true;
    if file.is_file() && can_run { Ok(()) } else { Err(io::Error::other("not an executable file")) }
}
