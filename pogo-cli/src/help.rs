//! Lists the commands in `pogo --help` by topic.

use clap::Command;

/// The headings and their commands. A test checks that every command is listed.
const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Everyday Commands",
        &[
            "status",
            "kinds",
            "apply",
            "rollback",
            "children",
            "logs",
            "restart",
            "top",
            "dashboard",
            "agent",
        ],
    ),
    (
        "Change children",
        &["start", "replace", "pause", "resume", "stop", "retire", "trigger", "call"],
    ),
    ("Inspect children", &["lookup", "explain", "state", "export", "history", "events"]),
    ("Manage members", &["members", "cordon", "uncordon", "plan", "drain", "wait", "forget"]),
    (
        "Set up and back up",
        &["snapshot", "keygen", "peer-id", "init", "schema", "epoch", "completions"],
    ),
    ("Try and test", &["demo", "bench", "sim"]),
];

/// Replaces the list of subcommands, to which clap can give only one heading.
pub(crate) fn group_commands(pogo: Command) -> Command {
    let header = pogo.get_styles().get_header();
    let literal = pogo.get_styles().get_literal();
    let width = pogo.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or_default();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let commands = names.iter().filter_map(|name| pogo.find_subcommand(name));
        template.extend([format!("\n{header}{heading}:{header:#}\n")]);
        template.extend(commands.map(|command| {
            let name = command.get_name();
            let about = command.get_about().cloned();
            format!("  {literal}{name:width$}{literal:#}  {}\n", about.unwrap_or_default())
        }));
    }
    template.extend([format!("\n{header}Options:{header:#}\n{{options}}\n")]);
    pogo.help_template(template + "\nRun `pogo help COMMAND` for the options of a command.")
}
