#![no_main]

use libfuzzer_sys::fuzz_target;
use pogo_runtime::fuzz;

fuzz_target!(|bytes: &[u8]| fuzz::frames(bytes));
