//! The *stop* machine: when a healthy run may be stopped (R30), and how long its claim is held (R18, R25).
//!
//! | Module | Responsibility |
//! |---|---|
//! | `facts` | Collects the arguments of the rule in `disruption` |
//! | `gate` | Executes its verdict, and grants busy guards |
//! | `claim`, `claim_requests` | The lock of a strict child, and its requests to the backend |

mod claim;
mod claim_requests;
mod facts;
mod gate;

pub(super) use self::{
    claim::Claim,
    claim_requests::{
        ClaimChange, acquire_claim, apply_claim_outcome, confirm_claim, finish_claim_release,
        lose_claim, release_claim,
    },
    gate::{Gate, RunHold, end_run, pass_gate},
};
pub(in crate::node) use self::{
    claim_requests::{on_claim_free, release_unused_claim},
    facts::{Move, group_condition, may_go_idle},
    gate::{close_gate, on_guard_dropped, on_guard_request, on_requests},
};
