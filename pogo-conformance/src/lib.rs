#![doc = include_str!("../README.md")]

mod address;
mod case;
mod cases;
mod failure;
mod ground_truth;
mod harness;
mod member;
mod model;
mod run;
mod world;

pub use self::{
    address::free_address,
    case::{Case, Need, cases},
    harness::{Cluster, Harness, HarnessError, Means, Process, Time},
    run::{Report, Verdict, check, check_skips, run, run_case},
};
