//! The options that the released types of [`ClientCommand`](super::ClientCommand) lack. Those types cannot gain fields.

use clap::{Arg, ArgAction, ArgMatches, Command};

use super::{paging::Paging, wait_options::WaitOptions};

#[derive(Debug, Default)]
pub(crate) struct AddedOptions {
    pub(super) waiting: WaitOptions,
    pub(super) paging: Paging,
    pub(super) is_singleton: bool,
}

impl AddedOptions {
    /// Adds the options to their commands.
    pub(crate) fn augment(pogo: Command) -> Command {
        let singleton = Arg::new("singleton")
            .long("singleton")
            .action(ArgAction::SetTrue)
            .conflicts_with_all(["strict", "quorum", "file"])
            .help("Never run two instances at once, in the mode that the backend supports (gossip and libp2p need `quorum=N`)");
        Paging::augment(WaitOptions::augment(pogo)).mut_subcommand("start", |it| it.arg(singleton))
    }

    /// Reads the options that [`Self::augment`] has added.
    pub(crate) fn of(pogo: &ArgMatches) -> Self {
        let start = pogo.subcommand_matches("start");
        Self {
            waiting: WaitOptions::of(pogo),
            paging: Paging::of(pogo),
            is_singleton: start.is_some_and(|it| it.get_flag("singleton")),
        }
    }
}
