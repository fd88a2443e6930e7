//! Tests of the suite itself: the in-memory backend must pass, and broken backends must fail.

#![cfg(test)]

mod injected_bugs;
mod memory;
