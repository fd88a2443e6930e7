//! Text tables with aligned columns and escaped control characters.

use unicode_width::UnicodeWidthStr as _;

use super::colour::paint;
use crate::text;

/// The number of characters of a JSON value that a cell shows.
const PREVIEW_CHARS: usize = 80;

/// Formats a header and rows. Each column is as wide as its widest cell.
pub(super) fn table<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    table_with_limits(head, rows, [usize::MAX; N])
}

/// Like [`table`], but a cell that exceeds its column's limit, in terminal columns, widens only its own row.
pub(super) fn table_with_limits<const N: usize>(
    head: [&str; N],
    rows: &[[String; N]],
    limits: [usize; N],
) -> String {
    let head = head.map(str::to_owned);
    let rows: Vec<[String; N]> = std::iter::once(&head)
        .chain(rows)
        .map(|row| row.each_ref().map(|cell| printable(cell)))
        .collect();

    let mut widths = [0; N];
    for row in &rows {
        for ((width, text), limit) in widths.iter_mut().zip(row).zip(limits) {
            let length = text.width();
            if length <= limit {
                *width = (*width).max(length);
            }
        }
    }

    rows.iter().map(|row| line(row, &widths)).collect()
}

fn line<const N: usize>(row: &[String; N], widths: &[usize; N]) -> String {
    let mut line = String::new();
    for (text, width) in row.iter().zip(widths) {
        line.push_str(&paint(text));
        let space = width.saturating_sub(text.width()) + 2;
        line.extend(std::iter::repeat_n(' ', space));
    }
    line.truncate(line.trim_end().len());
    line.push('\n');
    line
}

/// Escapes `text` for a single terminal line. Returns `-` if it is empty.
pub(super) fn printable(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text::printable(text) }
}

/// Returns the beginning of a JSON value, with its size if the rest is omitted.
pub(super) fn preview(json: &str) -> String {
    let start: String = json.chars().take(PREVIEW_CHARS).collect();
    if start.len() < json.len() { format!("{start}... ({} bytes)", json.len()) } else { start }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_text() {
        let row = |a: &str, b: &str| [a.to_owned(), b.to_owned()];
        let text = table(["ID", "STATUS"], &[row("a", "running"), row("größer", "")]);
        assert_eq!(text, "ID      STATUS\na       running\ngrößer  -\n");
    }

    #[test]
    fn wide_and_combining_characters_keep_the_columns_aligned() {
        let rows = ["東京都", "e\u{301}"].map(|id| [id.to_owned(), "x".to_owned()]);
        assert_eq!(table(["ID", "B"], &rows), "ID      B\n東京都  x\ne\u{301}       x\n");
    }

    #[test]
    fn terminal_control_characters_are_escaped() {
        let row = ["a\u{1b}[2J\nb".to_owned(), String::new()];
        assert_eq!(table(["A", "B"], &[row]), "A             B\na\\u{1b}[2J b  -\n");
    }
}
