//! Lists the members that have probably exited or frozen but still have a session, for the cluster's status.

use std::{collections::BTreeMap, io, time::Duration};

use pogo_core::{id::MemberId, membership::Symptom};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::view::SharedView;
use crate::calls::CONNECT_TIMEOUT;

/// The time before each further dial. A member that leaves or is expelled is usually gone before the first.
const REDIAL_DELAY: Duration = Duration::from_millis(500);
/// A store may end a session this long after its lease.
const EXPIRY_LAG: Duration = Duration::from_secs(2);

pub(super) type SuspectList = watch::Sender<BTreeMap<MemberId, Symptom>>;

/// Lists `suspect` until its session ends, a dial succeeds, or it outlasts a lease and so must be alive.
pub(super) async fn report<S, F: Future<Output = io::Result<S>>>(
    list: &SuspectList,
    view: &SharedView,
    suspect: &MemberId,
    mut dial: impl FnMut() -> F,
) {
    let entry = Entry { list, suspect };
    let redial = async {
        loop {
            sleep(REDIAL_DELAY).await;
            if let Ok(Ok(_stream)) = timeout(CONNECT_TIMEOUT, dial()).await {
                return;
            }
            entry.set(Some(Symptom::Closed));
        }
    };

    let longest_session = view.borrow().ttl + EXPIRY_LAG;
    let mut changes = view.subscribe();
    tokio::select! {
        () = redial => {}
        () = sleep(longest_session) => {}
        _ = changes.wait_for(|view| !view.lists(suspect)) => {}
    }
}

/// A guard that removes a suspect from the list, also if its report is cancelled.
pub(super) struct Entry<'a> {
    pub(super) list: &'a SuspectList,
    pub(super) suspect: &'a MemberId,
}

impl Entry<'_> {
    pub(super) fn set(&self, symptom: Option<Symptom>) {
        self.list.send_if_modified(|suspects| {
            let previous = match symptom {
                Some(symptom) => suspects.insert(self.suspect.clone(), symptom),
                None => suspects.remove(self.suspect),
            };
            previous != symptom
        });
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.set(None);
    }
}
