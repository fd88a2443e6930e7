//! Entry point of the `pogo` binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    // The release script sets `POGO_COMMIT`.
    pogo_cli::program::main(option_env!("POGO_COMMIT"))
}
