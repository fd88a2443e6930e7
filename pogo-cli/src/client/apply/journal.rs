//! Saves the previous specs during a rolling deploy, so that a rerun can still roll back.
//!
//! The cluster keeps only current specs, so the journal is a local file. A rerun without it is safe,
//! but cannot restore the children that the interrupted run replaced.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    hash::{DefaultHasher, Hash, Hasher},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use pogo::{ChildId, ChildSpec, MemberView};
use pogo_core::id::Generation;
use serde::{Deserialize, Serialize};

use super::note;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Journal {
    #[serde(skip)]
    path: Option<PathBuf>,
    /// The members' boot ids. They identify the cluster, whichever agent a rerun connects to.
    members: BTreeSet<String>,
    pub(super) entries: BTreeMap<ChildId, Entry>,
}

/// How to undo the change of one child.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The spec to restore, or `None` if the child did not exist or had finished.
    pub(super) previous: Option<ChildSpec>,
    /// The generation of `previous`.
    pub(super) generation: Option<Generation>,
    pub(super) was_healthy: bool,
}

impl Journal {
    /// Returns the journal of an interrupted deploy of `specs` to this cluster, or an empty one.
    pub(super) fn open(specs: &BTreeMap<&ChildId, &ChildSpec>, members: &[MemberView]) -> Self {
        let mut hasher = DefaultHasher::new();
        serde_json::to_vec(specs).unwrap_or_default().hash(&mut hasher);
        let name = format!("pogo/deploy-{:016x}.json", hasher.finish());
        let path = state_directory().map(|directory| directory.join(name));
        Self::at(path, members.iter().map(|member| member.id.boot.to_string()).collect())
    }

    fn at(path: Option<PathBuf>, members: BTreeSet<String>) -> Self {
        let saved = path
            .as_ref()
            .and_then(|path| serde_json::from_slice::<Self>(&fs::read(path).ok()?).ok());
        let saved = saved.filter(|saved| !saved.members.is_disjoint(&members));
        Self { path, members, entries: saved.unwrap_or_default().entries }
    }

    /// Writes the journal, or warns if that fails.
    pub(super) fn save(&self) {
        let path = self.path.as_ref().ok_or_else(|| io::Error::other("no home directory"));
        if let Err(error) = path.and_then(|path| self.write(path)) {
            note(format_args!(
                "warning: cannot save the previous specs ({error}), so a rerun after an interruption \
                 cannot restore them: set XDG_STATE_HOME to a writable directory"
            ));
        }
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        let directory = path.parent().unwrap_or(path);
        fs::create_dir_all(directory)?;
        // Specs may contain secrets. A temporary file is readable only by its owner.
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    }

    pub(super) fn delete(&self) {
        // The file is missing if there was nothing to save or saving failed.
        drop(self.path.as_ref().map(fs::remove_file));
    }
}

fn state_directory() -> Option<PathBuf> {
    let configured = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|it| it.is_absolute());
    configured.or_else(|| Some(env::home_dir()?.join(".local/state")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_is_private_and_applies_only_to_its_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pogo/deploy.json");
        let open =
            |members: [&str; 2]| Journal::at(Some(path.clone()), members.map(str::to_owned).into());
        let mut journal = open(["a", "b"]);
        let entry = Entry { previous: None, generation: None, was_healthy: false };
        journal.entries.insert("w".parse().unwrap(), entry);
        journal.save();
        #[cfg(unix)]
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap()) & 0o777, 0o600);
        assert_eq!((open(["b", "c"]).entries.len(), open(["c", "d"]).entries.len()), (1, 0));
        journal.delete();
        assert!(!path.exists());
    }
}
