//! Keeps the marker of each member of one backend, and reads those of other processes.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, Weak},
};

use pogo_backend::store::lock;
use pogo_core::id::BootId;

use crate::{
    calls::{LOG, watch::view::SharedView},
    proof::{
        marker::{DIRECTORY, Marker, dead_processes},
        process_obstacle,
    },
};

/// Notes the proof of each dead process that has left a marker on this machine.
pub(in crate::calls) fn note_deaths(view: &SharedView) {
    let dead = dead_processes(Path::new(DIRECTORY));
    view.send_modify(|view| dead.into_iter().for_each(|boot| view.note_death(boot)));
}

/// A rejoining member shares the marker of its former session, which it drops only after the join.
#[derive(Debug)]
pub(in crate::calls) struct Markers(Mutex<BTreeMap<BootId, Weak<Marker>>>);

impl Markers {
    pub(in crate::calls) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Returns the marker of `boot`, or `None` if this process offers no proof or cannot create one.
    pub(in crate::calls) fn of(&self, boot: BootId) -> Option<Arc<Marker>> {
        let mut markers = lock(&self.0);
        markers.retain(|_, marker| marker.strong_count() > 0);

        let current = markers.get(&boot).and_then(Weak::upgrade);
        if current.is_some() || process_obstacle().is_some() {
            return current;
        }

        let created = Marker::create(Path::new(DIRECTORY), boot).inspect_err(|error| {
            tracing::debug!(target: LOG, %error, "cannot create a marker in {DIRECTORY}");
        });
        let marker = Arc::new(created.ok()?);
        markers.insert(boot, Arc::downgrade(&marker));
        Some(marker)
    }
}
