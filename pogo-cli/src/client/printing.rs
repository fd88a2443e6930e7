//! Writes results to stdout, and notes to stderr.

use std::{
    fmt::Display,
    io::{self, Write as _},
};

use pogo::ChildId;

use crate::text::printable;

/// Prints to stdout and ignores a broken pipe, so that `pogo children | head` succeeds.
pub(super) fn print(text: &str) -> io::Result<()> {
    match print_to_reader(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => printed,
    }
}

/// Prints to stdout and flushes. Fails if the reader has closed the pipe.
pub(super) fn print_to_reader(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

/// Prints progress or a warning to stderr, which leaves stdout to the result.
pub(super) fn note(message: impl Display) {
    drop(writeln!(io::stderr(), "pogo: {}", printable(&message.to_string())));
}

/// Lists the first few ids.
pub(super) fn names(ids: &[ChildId]) -> String {
    const SHOWN: usize = 5;
    let shown = ids.iter().take(SHOWN).map(ChildId::as_str).collect::<Vec<_>>().join(", ");
    if ids.len() > SHOWN { format!("{shown} and {} more", ids.len() - SHOWN) } else { shown }
}
