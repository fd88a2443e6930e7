//! `pogo completions`: generates shell completion scripts.

use std::io::{self, Write as _};

use clap::{Args, Command};
use clap_complete::{Shell, generate};

/// Prints a shell completion script; load it with `source <(pogo completions bash)`
#[derive(Debug, Clone, Args)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate the script for
    #[arg(value_enum)]
    pub shell: Shell,
}

/// Prints the completion script for `command`.
///
/// # Errors
/// Fails if writing to stdout fails.
pub(crate) fn run(args: &CompletionsArgs, mut command: Command) -> io::Result<()> {
    let mut text = Vec::new();
    generate(args.shell, &mut command, "pogo", &mut text);
    match io::stdout().write_all(&text) {
        // The reader may close the pipe at any time, as `head` does.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}
