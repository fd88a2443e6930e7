//! Entry point of the `pogo` binary.

use std::process::ExitCode;

use pogo_cli::program::{self, Build};

/// Version information. The release script sets `POGO_COMMIT`.
const BUILD: Build =
    Build { version: env!("CARGO_PKG_VERSION"), commit: option_env!("POGO_COMMIT") };

fn main() -> ExitCode {
    program::main(BUILD)
}
