//! Integration tests of the gossip engine.

#![cfg(test)]

mod addresses;
mod swim;
