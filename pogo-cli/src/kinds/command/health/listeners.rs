//! Finds out from `/proc` which program listens on a TCP port.

use std::{collections::BTreeSet, fs, io, path::PathBuf};

use crate::kinds::command::process_tree;

/// The state of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// The sockets that listen on one port, named as in the links of `/proc/PID/fd`.
#[derive(Debug)]
pub(super) struct Listeners(BTreeSet<PathBuf>);

impl Listeners {
    pub(super) fn on(port: u16) -> Self {
        let suffix = format!(":{port:04X}");
        let listener = |line: &str| {
            let fields: Vec<_> = line.split_whitespace().collect();
            let [_, local, _, state, _, _, _, _, _, inode, ..] = *fields else { return None };
            (state == LISTEN && local.ends_with(&suffix))
                .then(|| format!("socket:[{inode}]").into())
        };

        // A kernel without IPv6 lacks the second table.
        let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(fs::read_to_string);
        Self(tables.iter().flatten().flat_map(|table| table.lines()).filter_map(listener).collect())
    }

    /// Returns whether a descendant of `root` has one of the sockets, or `None` if the agent may not inspect them all.
    pub(super) fn belong_to(&self, root: i32) -> Option<bool> {
        if self.0.is_empty() {
            return Some(false);
        }

        let mut is_certain = true;
        for process in process_tree::descendants(root) {
            match self.are_open_in(process.id) {
                Ok(true) => return Some(true),
                Ok(false) => {}
                // Any other error means that the process has exited.
                Err(error) => is_certain &= error.kind() != io::ErrorKind::PermissionDenied,
            }
        }
        is_certain.then_some(false)
    }

    fn are_open_in(&self, process: i32) -> io::Result<bool> {
        for descriptor in fs::read_dir(format!("/proc/{process}/fd"))? {
            match fs::read_link(descriptor?.path()) {
                Ok(file) if self.0.contains(&file) => return Ok(true),
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Err(error),
                // The descriptor may have been closed meanwhile.
                Ok(_) | Err(_) => {}
            }
        }
        Ok(false)
    }
}
