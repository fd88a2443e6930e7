//! Agent metrics beyond the supervisor's own: service monitors, schedules and network traffic.

use std::{
    fmt::Write as _,
    sync::{Arc, OnceLock},
};

use pogo::{Listing, Supervisor, http::Figures};

use crate::kinds::{
    command::{Command, ScheduleMetrics, Tally},
    service_monitor::{Board, write_metrics},
};

/// The sources of the agent's extra metrics. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(super) struct AgentMetrics {
    pub(super) board: Board,
    punctuality: Option<ScheduleMetrics>,
    supervisor: Arc<OnceLock<Supervisor>>,
}

impl AgentMetrics {
    pub(super) fn new(programs: Option<&Command>) -> Self {
        Self { punctuality: programs.map(Command::punctuality), ..Self::default() }
    }

    /// Attaches the supervisor once it has started.
    pub(super) fn open(&self, supervisor: Supervisor) {
        // An agent only ever has one supervisor.
        drop(self.supervisor.set(supervisor));
    }

    pub(super) fn to_callback(&self) -> Figures {
        let shown = self.clone();
        Arc::new(move || {
            let shown = shown.clone();
            Box::pin(async move { shown.write().await })
        })
    }

    pub(super) async fn write(&self) -> String {
        let mut page = pogo::traffic_text();
        if let Some(supervisor) = self.supervisor.get() {
            // A stopped supervisor has no local children.
            let local = supervisor.which_children(Listing::Local).await.unwrap_or_default();
            write_metrics(&mut page, &self.board, &local);
        }
        if let Some(punctuality) = &self.punctuality {
            write_schedules(&mut page, &punctuality.read());
        }
        page
    }
}

fn write_schedules(page: &mut String, tally: &Tally) {
    let (name, help) = ("pogo_schedule_runs_total", "Scheduled runs on this member, by outcome.");
    // Writing to a `String` cannot fail.
    let _ = writeln!(page, "# HELP {name} {help}\n# TYPE {name} counter");
    for (outcome, count) in [("ok", tally.ok), ("failed", tally.failed), ("skipped", tally.skipped)]
    {
        let _ = writeln!(page, "{name}{{outcome=\"{outcome}\"}} {count}");
    }
    let help = "Delay between the scheduled and actual start of a run.";
    let _ = tally.delays.write(page, "pogo_schedule_delay_seconds", help);
}
