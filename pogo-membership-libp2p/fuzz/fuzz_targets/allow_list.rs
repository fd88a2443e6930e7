#![no_main]

use libfuzzer_sys::fuzz_target;
use pogo_membership_libp2p::fuzz;

fuzz_target!(|bytes: &[u8]| fuzz::allow_list(bytes));
