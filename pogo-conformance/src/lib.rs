#![doc = include_str!("../README.md")]

mod address;
mod case;
mod case_environment;
mod cases;
mod failure;
mod ground_truth;
mod harness;
mod member;
mod member_rows;
mod member_view;
mod run;
mod stepper;

pub use self::{
    address::free_address,
    case::{Case, Need, cases},
    harness::{Cluster, Harness, HarnessError, Means, Process, Time},
    run::{Report, Verdict, check, check_skips, run, run_case},
};
