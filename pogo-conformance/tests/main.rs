//! Tests of the suite itself: the in-memory backend must pass, and broken backends must fail.

#![cfg(test)]

mod broken;
mod memory;
