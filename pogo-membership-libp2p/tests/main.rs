//! Integration tests of the libp2p backend, with several independent members in one process.

#![cfg(test)]

mod access;
mod cluster;
mod conformance;
mod members;
mod restart;
