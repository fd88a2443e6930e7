//! Integration tests of the gossip backend.

#![cfg(test)]

mod sockets;
