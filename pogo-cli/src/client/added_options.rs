//! The options that the released types of [`ClientCommand`](super::ClientCommand) lack. Those types cannot gain fields.

use clap::{Arg, ArgAction, ArgMatches, Command};
use pogo::{ChildSpec, Exclusivity};

use super::{paging::Paging, wait_options::WaitOptions};

#[derive(Debug, Default)]
pub(crate) struct AddedOptions {
    pub(super) waiting: WaitOptions,
    pub(super) paging: Paging,
    pub(super) spec: AddedSpecOptions,
    /// Whether `children` and `top` list shards and pollers.
    pub(super) shows_internal: bool,
}

/// The options of `start` and `replace` that change the spec.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct AddedSpecOptions {
    is_singleton: bool,
    cost: Option<u16>,
}

impl AddedSpecOptions {
    pub(super) fn apply(self, mut spec: ChildSpec) -> ChildSpec {
        if self.is_singleton {
            spec = spec.exclusivity(Exclusivity::Singleton);
        }
        if let Some(cost) = self.cost {
            spec = spec.cost(cost);
        }
        spec
    }
}

fn parse_cost(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|&cost| cost > 0).ok_or("must be a whole number from 1 to 65535")
}

impl AddedOptions {
    /// Adds the options to their commands.
    pub(crate) fn augment(pogo: Command) -> Command {
        let singleton = Arg::new("singleton")
            .long("singleton")
            .action(ArgAction::SetTrue)
            .conflicts_with_all(["strict", "quorum", "file"])
            .help("Never run two instances at once, in the mode that the backend supports (gossip and libp2p need `quorum=N`)");
        let cost = Arg::new("cost")
            .long("cost")
            .value_name("N")
            .allow_negative_numbers(true)
            .value_parser(parse_cost)
            .help("What the child adds to its member's load under `max_load`, from 1 (the default) to 65535; a change restarts nothing");

        let internal = Arg::new("internal")
            .long("internal")
            .action(ArgAction::SetTrue)
            .help("Also list Pogo's own children: the shards of sharded kinds, and the pollers of `tasks_from`");

        Paging::augment(WaitOptions::augment(pogo))
            .mut_subcommand("start", |start| {
                start.arg(singleton).arg(cost.clone().conflicts_with("file"))
            })
            .mut_subcommand("replace", |replace| replace.arg(cost))
            .mut_subcommand("children", |children| children.arg(internal.clone()))
            .mut_subcommand("top", |top| top.arg(internal))
    }

    /// Reads the options that [`Self::augment`] has added.
    pub(crate) fn of(pogo: &ArgMatches) -> Self {
        let start = pogo.subcommand_matches("start");
        let with_spec = start.or_else(|| pogo.subcommand_matches("replace"));
        let spec = AddedSpecOptions {
            is_singleton: start.is_some_and(|start| start.get_flag("singleton")),
            cost: with_spec.and_then(|command| command.get_one("cost").copied()),
        };

        let listing =
            pogo.subcommand_matches("children").or_else(|| pogo.subcommand_matches("top"));
        let shows_internal = listing.is_some_and(|command| command.get_flag("internal"));

        Self { waiting: WaitOptions::of(pogo), paging: Paging::of(pogo), spec, shows_internal }
    }
}
