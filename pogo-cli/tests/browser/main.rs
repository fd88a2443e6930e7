//! Tests of the dashboard in a real browser.
//!
//! They are a separate binary because they need Chromium. See `scripts/test.sh --help`.
#![cfg(unix)]

#[cfg(test)]
mod chromium;
#[cfg(test)]
mod dashboard;
#[cfg(test)]
mod entities;
#[cfg(test)]
mod health;
#[cfg(test)]
mod jobs;
#[cfg(test)]
mod large_cluster;
#[cfg(test)]
mod nested;
#[cfg(test)]
#[path = "../agent/process.rs"]
#[expect(dead_code, reason = "the tests of agents need more of it")]
mod process;
