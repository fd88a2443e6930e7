//! The specs before and after a deploy. The cluster stores them, so that any client can roll the deploy back.

use std::{collections::BTreeMap, io, mem, num::NonZeroUsize};

use hyper::Method;
use pogo::{ChildId, ChildSpec, cluster::MemberName};
use serde::{Deserialize, Serialize};

use super::{heartbeat::Heartbeat, options::ApplyArgs};
use crate::{
    client::{
        outcome::ClientError,
        printing::note,
        rollout::{
            cluster::{Children, Cluster, Report},
            failed_moves::home_of,
        },
    },
    text::BODY_BYTES,
};

const PATH: &str = "/v1/deploys";
/// The maximum number of changes in a record. Every later deploy reads it.
const MAX_CHANGES: usize = 10_000;

/// The specs in the files, by id.
pub(super) type Specs<'a> = BTreeMap<&'a ChildId, &'a ChildSpec>;
pub(super) type Changes = BTreeMap<ChildId, Change>;

/// One deploy, as in `/v1/deploys`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The time of the first write in Unix milliseconds, or 0 before it.
    pub(super) id: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) set: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rolling: Option<NonZeroUsize>,
    pub(super) finished: bool,
    /// Empty in a stored record if the deploy was too large.
    pub(super) changes: Changes,
    /// Some of the children that an operator has replaced or stopped since, if this is the latest deploy.
    #[serde(default, skip_serializing)]
    pub(super) changed_since: Vec<ChildId>,
    #[serde(skip)]
    pub(super) heartbeat: Heartbeat,
    #[serde(skip)]
    has_warned: bool,
}

/// The change of one child.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Change {
    /// `None` if the child did not exist or had finished.
    pub(super) previous: Option<ChildSpec>,
    /// `None` if the deploy stopped the child.
    pub(super) applied: Option<ChildSpec>,
    /// The member on which the child ran before the deploy.
    pub(super) member: Option<MemberName>,
    /// The set of a stopped child, if the deploy named none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) set: Option<String>,
}

impl Record {
    pub(super) fn new(args: &ApplyArgs) -> Self {
        let finished = args.rolling.is_none();
        Self { set: args.set.clone(), rolling: args.rolling, finished, ..Self::default() }
    }

    /// Returns the stored deploys, the latest first.
    pub(super) async fn all(cluster: &Cluster<'_>) -> Result<Vec<Self>, ClientError> {
        cluster.get(PATH).await
    }

    /// Takes over the changes that an interrupted deploy of the same files has already made.
    pub(super) fn resume(&mut self, stored: &[Self], specs: &Specs<'_>, report: &Report) {
        let is_same = |record: &&Self| {
            let mut applied = record.changes.values().filter_map(|change| change.applied.as_ref());
            !record.finished
                && applied.all(|spec| specs.get(&spec.id) == Some(&spec))
                && report
                    .created
                    .iter()
                    .chain(&report.changed)
                    .all(|id| record.changes.contains_key(id))
        };

        for record in stored.iter().filter(is_same) {
            let made = report.unchanged.iter().filter_map(|id| record.changes.get_key_value(id));
            self.changes.extend(made.map(|(id, change)| (id.clone(), change.clone())));
        }
    }

    /// Adds the children that `report` creates or changes. `before` lists the children before that.
    pub(super) fn add(&mut self, specs: &Specs<'_>, report: &Report, before: &Children) {
        let mut previous: Specs<'_> = report.previous.iter().map(|spec| (&spec.id, spec)).collect();
        for id in &report.finished {
            previous.remove(id);
        }

        for id in report.created.iter().chain(&report.changed) {
            let [previous, applied] =
                [&previous, specs].map(|specs| specs.get(id).copied().cloned());
            let member = before.get(id).and_then(home_of);
            self.changes.insert(id.clone(), Change { previous, applied, member, set: None });
        }
    }

    /// Stores the record if it has changes. A failure is only a warning, because it must not prevent a deploy.
    pub(super) async fn save(&mut self, cluster: &Cluster<'_>) {
        if self.changes.is_empty() {
            return;
        }

        let result = self.post(cluster).await;
        if matches!(&result, Err(ClientError::Refused { code, .. }) if code == "too_large") {
            // An empty record keeps `pogo rollback` from undoing an earlier deploy instead.
            let changes = mem::take(&mut self.changes);
            drop(self.post(cluster).await);
            self.changes = changes;
        }

        if let Err(error) = result
            && !mem::replace(&mut self.has_warned, true)
        {
            note(format_args!(
                "warning: the deploy is not recorded, so `pogo rollback` cannot undo it: {error}"
            ));
        }
    }

    /// Returns whether the cluster has this record.
    pub(super) const fn is_stored(&self) -> bool {
        self.id != 0 && !self.has_warned
    }

    async fn post(&mut self, cluster: &Cluster<'_>) -> Result<(), ClientError> {
        #[derive(Deserialize)]
        struct Stored {
            id: u64,
        }

        let body = (self.changes.len() <= MAX_CHANGES).then(|| serde_json::to_vec(self));
        let body =
            body.transpose().map_err(io::Error::from)?.filter(|json| json.len() <= BODY_BYTES);
        let body = body.ok_or_else(|| ClientError::Refused {
            error: format!("it changes more than {MAX_CHANGES} children or 16 MiB of specs"),
            code: "too_large".to_owned(),
        })?;

        let stored = cluster.client.agent.request::<Stored>(Method::POST, PATH, Some(body.into()));
        self.id = stored.await?.id;
        self.heartbeat.set_id(self.id);
        Ok(())
    }
}
