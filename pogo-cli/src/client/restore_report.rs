//! Describes the result of `pogo snapshot restore`, and what the operator must do next.

use pogo::{ChildId, snapshot::RestoreReport};
use pogo_core::shell::Advice;

use super::table::printable;
use crate::text::printable_name;

/// Returns the reasons why the restore has not done what was asked.
pub(super) fn failures(report: &RestoreReport, overwrite: bool) -> Vec<String> {
    const RECREATED: &str =
        "it was created again before its state was back, for example by a client's write";

    if overwrite && report.recreated.is_empty() {
        let cause =
            "the snapshot has no state for it, or the child has finished or is still stopping";
        return failure(&report.skipped, cause).into_iter().collect();
    }

    // An overwrite would leave out the saved outbox, which the fork has.
    let (forked, others): (Vec<_>, Vec<_>) =
        report.recreated.iter().cloned().partition(|id| report.forks.contains_key(id));
    let groups = [
        (forked, "run `pogo state ID --choose FORK` with the listed fork"),
        (others, "restore with --id ID --overwrite"),
    ];

    let describe = |(ids, remedy): (Vec<_>, &str)| {
        failure(&ids, &format!("{RECREATED}; to replace its new state, {remedy}"))
    };
    groups.into_iter().filter_map(describe).collect()
}

fn failure(ids: &[ChildId], cause: &str) -> Option<String> {
    let first = printable_name(ids.first()?.as_str());
    let others =
        if ids.len() > 1 { format!(" (and {} more)", ids.len() - 1) } else { String::new() };
    Some(format!("{first}{others} was not restored: {cause}"))
}

pub(super) fn describe_restore(report: &RestoreReport, dry_run: bool, overwrite: bool) -> String {
    let RestoreReport { total, restored, unchanged, skipped, would_restore, .. } = report;
    let (was, would) = if dry_run { ("would be", "would be ") } else { ("was", "") };

    let mut text = String::new();
    let recreated = (&report.recreated, "left without its saved state");
    for (ids, what) in
        [(would_restore, "restored"), (&report.paused, "paused"), (skipped, "skipped"), recreated]
    {
        text.extend(ids.iter().map(|id| format!("{} {would}{what}\n", printable(id.as_str()))));
    }
    text.extend(remedies(report));

    if report.pending_effects > 0 {
        let count = report.pending_effects;
        let advice =
            if dry_run && report.paused.is_empty() { "; --paused holds them back" } else { "" };
        text.extend([format!(
            "pending effects, which run even if they have run since the save: {count}{advice}\n"
        )]);
    }

    if !skipped.is_empty() && !overwrite {
        text += "skipped children are running, or were changed or stopped after the save; --revive restores those that are stopped now\n\
            a child that the snapshot lists as stopped has nothing to restore\n\
            if a saved state lost to the child's own, `pogo state ID` shows it as a fork\n";
    }

    if *restored == 0 {
        let reason = match (total, skipped.len()) {
            (0, _) => "the snapshot has no children",
            (_, 0) => {
                "the cluster already has every child that the snapshot does not list as stopped or finished"
            }
            _ => "every child is skipped or unchanged",
        };
        text.extend([format!("no child {was} restored: {reason}\n")]);
        if *total > 0 && !overwrite && report.forks.is_empty() {
            text += "--id ID --overwrite sets a child back to its saved state, and revives an entity that has deleted itself\n";
        }
    } else if overwrite && !dry_run {
        text += "any replaced state is retained as a fork, which `pogo state ID` can bring back or delete\n";
    }

    let suffix = if dry_run { " (dry run: nothing was changed)" } else { "" };
    format!("{text}{restored} restored, {unchanged} unchanged, {} skipped{suffix}\n", skipped.len())
}

/// Lists the commands that readmit forgotten members, and that repair the entities that were created anew.
fn remedies(report: &RestoreReport) -> Vec<String> {
    let mut lines = Vec::new();
    for name in &report.forgotten {
        let name = printable(name.as_str());
        let uncordon = Advice::new("uncordon").operand(&name);
        lines.push(format!(
            "the snapshot forgets the member {name}: to use that name again, run `{uncordon}`\n"
        ));
    }

    for (id, fork) in &report.forks {
        let state = Advice::new("state").operand(printable_name(id.as_str()));
        let choose = state.option("--choose", printable(fork));
        lines.push(format!("to bring back the saved state and messages: {choose}\n"));
    }

    for id in report.paused.iter().filter(|id| report.forks.contains_key(*id)) {
        let resume = Advice::new("resume").operand(printable_name(id.as_str()));
        lines.push(format!("after all choices: {resume}\n"));
    }
    lines
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::text::exact_name;

    /// Returns the arguments that a shell passes to `pogo` for the command at the end of `line`.
    fn arguments(line: &str) -> Vec<String> {
        let (_, words) = line.split_once("pogo ").unwrap();
        let words = words.strip_suffix("`\n").unwrap_or(words);

        let script = format!("printf '%s\\n' {words}");
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        String::from_utf8(output.stdout).unwrap().lines().map(exact_name).collect()
    }

    #[test]
    fn shell_reads_each_advised_name_as_one_argument() {
        for name in ["a$(echo b)", "a`echo b`", "a'; echo 'b", r"a\'\\", "a b ", "a\u{202e}*"] {
            let mut report = RestoreReport::default();
            report.forgotten.push(name.parse().unwrap());
            report.forks.insert(name.parse().unwrap(), "1f".to_owned());
            report.paused.push(name.parse().unwrap());

            let commands: Vec<_> = remedies(&report).iter().map(|line| arguments(line)).collect();
            let choose = vec!["state", name, "--choose", "1f"];
            assert_eq!(commands, [vec!["uncordon", name], choose, vec!["resume", name]]);
        }
    }
}
