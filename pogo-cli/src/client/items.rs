//! The text of `pogo state --items`, `--drop` and `--retry`.

use pogo::entity::pending::{Dropped, Item, ItemKind};

use super::table::{preview, table};
use crate::text::{printable, printable_json, printable_name};

const UNKNOWN_SENDER: &str = "warning: some results name no sender; if that sender still exists, dropping them lets it repeat \
    its messages\n";

/// Checks the form of an item's id, which becomes part of a path.
pub(super) fn parse_id(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_valid =
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_valid.then(|| text.to_owned()).ok_or("expected an id that --items has listed")
}

pub(super) fn list(items: &[Item]) -> String {
    if items.is_empty() {
        return "no pending items\n".to_owned();
    }
    let rows: Vec<_> = items.iter().map(row).collect();
    let table = table(["ITEM", "KIND", "HANDLER", "RESULT HANDLER", "VALUE"], &rows);
    let warning = if items.iter().any(has_unknown_sender) { UNKNOWN_SENDER } else { "" };
    let hint = "--drop ITEM cancels a pending message, and removes any other item";
    format!("{table}\n{}{hint}\n{warning}", parked_messages(items))
}

/// Lists why each parked message has failed.
fn parked_messages(items: &[Item]) -> String {
    let line = |item: &Item| {
        Some(format!("{} has failed: {}\n", item.id, printable(item.error.as_deref()?)))
    };
    let lines: String = items.iter().filter_map(line).collect();
    if lines.is_empty() { lines } else { lines + "--retry ITEM sends a parked message again\n" }
}

pub(super) fn retry_confirmation(item: &Item) -> String {
    format!("the {} is pending again; if it fails, it is parked with a new id\n", kind(item))
}

fn row(item: &Item) -> [String; 5] {
    [
        item.id.clone(),
        format!("{}{}", if item.is_cancelled { "cancelled " } else { "" }, kind(item)),
        item.name.clone().unwrap_or_default(),
        item.result_handler.clone().unwrap_or_default(),
        preview(item.value.get()),
    ]
}

/// Describes the consequence and the whole item, of which the operator may have no other copy.
pub(super) fn confirmation(Dropped { item, fork, .. }: &Dropped) -> String {
    let kind = kind(item);
    let mut lines = vec![match (item.kind, &item.result_handler) {
        (ItemKind::Message, Some(_)) => format!(
            "the {kind} is marked as cancelled; its result handler gets a failure, unless the receiver has already handled it\n"
        ),
        (ItemKind::Message, None) => format!(
            "the {kind} is marked as cancelled; it is discarded, unless the receiver has already applied it\n"
        ),
        _ => format!("dropped the {kind}; no handler runs\n"),
    }];

    let handler_value = item.result_handler_value.as_ref();
    for (label, text) in [
        ("handler", item.name.as_deref().map(printable)),
        ("value", Some(printable_json(item.value.get()))),
        ("error", item.error.as_deref().map(printable)),
        ("result handler", item.result_handler.as_deref().map(printable)),
        ("result handler's value", handler_value.map(|value| printable_json(value.get()))),
    ] {
        lines.extend(text.map(|text| format!("  {label}: {text}\n")));
    }

    lines.extend(has_unknown_sender(item).then(|| UNKNOWN_SENDER.to_owned()));
    lines.extend(fork.as_deref().map(printable).map(|fork| {
        format!("the fork {fork} retains the old checkpoint: --choose current deletes all forks\n")
    }));
    lines.concat()
}

fn kind(item: &Item) -> String {
    match (&item.receiver, &item.sender) {
        (Some(id), _) => format!("{} to {}", item.kind, printable_name(id.as_str())),
        (None, Some(id)) => format!("{} of {}", item.kind, printable_name(id.as_str())),
        (None, None) => item.kind.to_string(),
    }
}

fn has_unknown_sender(item: &Item) -> bool {
    item.kind == ItemKind::UnconfirmedResults && item.sender.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_without_a_sender_get_a_warning_before_and_after_their_drop() {
        for (sender, has_warning) in [("null", true), (r#""a/b""#, false)] {
            let json = format!(
                r#"{{"item": {{"id": "1-in", "kind": "unconfirmed_results", "sender": {sender}, "value": [],
                    "is_cancelled": false}}}}"#
            );
            let dropped: Dropped = serde_json::from_str(&json).unwrap();
            assert_eq!(confirmation(&dropped).contains("repeat"), has_warning);
            assert_eq!(list(&[dropped.item]).contains("repeat"), has_warning);
        }
    }
}
