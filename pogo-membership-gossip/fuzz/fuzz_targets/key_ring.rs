#![no_main]

use libfuzzer_sys::fuzz_target;
use pogo_membership_gossip::fuzz;

fuzz_target!(|bytes: &[u8]| fuzz::key_ring(bytes));
