//! Tracks which instance reports have reached each process.

use std::collections::BTreeMap;

use bytes::Bytes;
use pogo_core::{
    id::{BootId, ChildId},
    membership::MemberStatus,
    time::Timestamp,
};

use crate::{
    observed_state::{Instance, Picture},
    trace_event::Fact,
    transfer::{Transfer, TransferKind},
};

#[derive(Debug, Clone, Copy)]
struct Delivered {
    published: Timestamp,
    arrived: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct DeliveredReports {
    /// When a process last published each report. A receiver cannot tell equal reports apart.
    published: BTreeMap<(BootId, ChildId, Bytes), Timestamp>,
    /// The reports by receiver and author, in order of arrival.
    received: BTreeMap<(BootId, BootId), BTreeMap<ChildId, Vec<Delivered>>>,
}

impl DeliveredReports {
    /// Forgets the reports that a snapshot replaces, or that disappear with their author's session.
    pub(super) fn on_fact(&mut self, fact: &Fact, picture: &Picture) {
        match fact {
            Fact::SnapshotBegan { host } => {
                let Some(host) = picture.hosts.get(host) else { return };
                self.received.retain(|(receiver, _), _| *receiver != host.boot);
            }
            Fact::Sees { host, boot, status: None | Some(MemberStatus::Joining), .. } => {
                let Some(host) = picture.hosts.get(host) else { return };
                self.received.remove(&(host.boot, *boot));
            }
            _ => {}
        }
    }

    pub(super) fn on_transfer(&mut self, now: Timestamp, transfer: &Transfer, picture: &Picture) {
        let Transfer { process, child, kind } = transfer;

        match kind {
            TransferKind::ReportSent { report, .. } => {
                self.published.insert((*process, child.clone(), report.clone()), now);
            }
            TransferKind::ReportReceived { by, report } => {
                let children = self.received.entry((*process, *by)).or_default();
                let reports = children.entry(child.clone()).or_default();

                if let Some(report) = report {
                    let published = self.published.get(&(*by, child.clone(), report.clone()));
                    let published = published.copied().unwrap_or_default();
                    reports.push(Delivered { published, arrived: now });
                } else if picture.of(child).iter().any(|instance| instance.boot == *by) {
                    // A rejoin or a late withdrawal hides an instance that exists.
                    reports.clear();
                }
            }
            _ => {}
        }
    }

    /// Returns whether a report of `instance` reached `process` before the time `at`, and nothing has hidden it since.
    pub(super) fn has_arrived(
        &self,
        process: BootId,
        child: &ChildId,
        instance: &Instance,
        at: Timestamp,
    ) -> bool {
        let children = self.received.get(&(process, instance.boot));
        let Some(reports) = children.and_then(|children| children.get(child)) else { return false };

        // An earlier report may be the release or completion of another instance.
        reports
            .iter()
            .rev()
            .take_while(|report| report.published > instance.since)
            .any(|report| report.arrived < at)
    }
}
