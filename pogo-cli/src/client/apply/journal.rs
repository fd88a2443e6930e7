//! Reads the local file in which 0.2.0 kept the previous specs of an interrupted rolling deploy.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    hash::{DefaultHasher, Hash, Hasher},
    path::PathBuf,
};

use pogo::{ChildId, ChildSpec, cluster::MemberView};
use pogo_core::id::Generation;
use serde::Deserialize;

use super::record::{Change, Changes, Specs};
use crate::client::rollout::{cluster::Children, watch::Role};

#[derive(Debug, Default, Deserialize)]
pub(super) struct Journal {
    #[serde(skip)]
    path: Option<PathBuf>,
    /// The members' boot ids. They identify the cluster, whichever agent a rerun connects to.
    members: BTreeSet<String>,
    entries: BTreeMap<ChildId, Entry>,
}

/// How to undo the change of one child.
#[derive(Debug, Deserialize)]
struct Entry {
    /// The spec to restore, or `None` if the child did not exist or had finished.
    previous: Option<ChildSpec>,
    /// The generation of `previous`.
    generation: Option<Generation>,
}

impl Journal {
    /// Returns the journal of an interrupted deploy of `specs` to this cluster, or an empty one.
    pub(super) fn open(specs: &Specs<'_>, members: &[MemberView]) -> Self {
        let mut hasher = DefaultHasher::new();
        serde_json::to_vec(specs).unwrap_or_default().hash(&mut hasher);
        let name = format!("pogo/deploy-{:016x}.json", hasher.finish());

        let read = |path: PathBuf| {
            let saved: Self = serde_json::from_slice(&fs::read(&path).ok()?).ok()?;
            let is_ours =
                members.iter().any(|member| saved.members.contains(&member.id.boot.to_string()));
            is_ours.then_some(Self { path: Some(path), ..saved })
        };
        state_directory().and_then(|directory| read(directory.join(name))).unwrap_or_default()
    }

    /// Returns the changes that the interrupted deploy has made to the children in `unchanged`.
    pub(super) fn changes(
        &self,
        specs: &Specs<'_>,
        unchanged: &[ChildId],
        children: &Children,
    ) -> Changes {
        let change = |id: &ChildId| {
            let entry = self.entries.get(id)?;
            let spec = *specs.get(id)?;

            // An entry is obsolete if the child has been changed again since. A service that has exited is not listed.
            let expected = entry.generation.unwrap_or_default().next();
            let is_current = children.get(id).map_or_else(
                || Role::of(spec) == Role::Service,
                |child| child.generation == expected,
            );

            let previous = entry.previous.clone();
            let applied = Some(spec.clone());
            is_current.then(|| (id.clone(), Change { previous, applied, member: None, set: None }))
        };
        unchanged.iter().filter_map(change).collect()
    }

    pub(super) fn delete(&self) {
        // A file that remains has only obsolete entries after the next change.
        drop(self.path.as_ref().map(fs::remove_file));
    }
}

fn state_directory() -> Option<PathBuf> {
    let configured =
        env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    configured.or_else(|| Some(env::home_dir()?.join(".local/state")))
}
