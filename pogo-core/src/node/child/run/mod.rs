//! The *run* machine: the life cycle of the local instance. No other module can write its [`Phase`].
//!
//! The rules are in `design/algorithm/life-cycle.md`.
//!
//! ```text
//! Preparing ──► Starting ──► Running ──► Stopping ──► Ended ──► Exporting ──► Unclaiming ──► Released
//!     ▲                                               │   │
//!     └───────────── Backoff, Quarantined ◄───────────┘   └───► Done
//! ```
//!
//! | Module | Responsibility |
//! |---|---|
//! | `instance`, `phase`, `failures` | The data |
//! | `starts`, `claims` | Prepare and launch a run |
//! | `status` | What a run reports about itself |
//! | `stops`, `exits` | Ask a run to stop, and decide what follows its exit |
//! | `handover`, `removal` | Pass the child on, and remove the instance |
//! | `failed_moves` | Rejects a child that cannot run on this member |

mod claims;
mod crashes;
mod exits;
mod failed_moves;
mod failures;
mod handover;
mod instance;
mod phase;
mod removal;
mod starts;
mod status;
mod stops;

pub(in crate::node) use self::{
    claims::{doubt_claim, lose_ownership, on_claim_error, on_claim_outcome, on_claim_released},
    crashes::{clear_suspicion, retract_crash},
    exits::{Unplaced, complete, conclude, on_completion_stored, on_exited, retry},
    failed_moves::{
        Check, Evidence, PROBATION, begin_check, on_checked, reconsider_rejection, reject_failing,
        reject_tentatively, withdraw_rejection,
    },
    handover::{forward, pass_on, restart_in_place, set_offer},
    instance::{FailureHistory, Local},
    phase::{AfterExport, Needs, Phase, StopCause},
    removal::{DropReason, cancel_decided_start, remove},
    starts::{
        adopt_desired_version, await_turn, launch, on_crashes_stored, on_marker_conflict,
        on_marker_stored, on_report_published, prepare, take_turn,
    },
    status::{
        clear_failures, extend_start, on_alarm_failed, on_app_status, on_failure_report, on_health,
        on_ready, on_served, on_stuck,
    },
    stops::{on_idle_timeout, on_spec_changed, request_stop, shorten_stop, try_move},
};
pub(super) use self::{handover::on_export, starts::set_awaits_state};
