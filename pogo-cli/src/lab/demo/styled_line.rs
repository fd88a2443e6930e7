//! A line of styled text that is truncated to the terminal width before colours are applied.

use crossterm::style::Stylize;
use unicode_width::UnicodeWidthStr as _;

/// The display style of a piece of text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Plain,
    Strong,
    Dim,
    Good,
    Warning,
    Bad,
}

/// A line of the table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Line {
    pieces: Vec<(Style, String)>,
}

impl Line {
    /// Appends `text` with the given style.
    #[must_use]
    pub(crate) fn with(mut self, style: Style, text: impl Into<String>) -> Self {
        self.pieces.push((style, text.into()));
        self
    }

    /// Renders at most `width` terminal columns, with colours if `colour` is set.
    pub(crate) fn render(&self, width: usize, colour: bool) -> String {
        let mut left = width;
        let mut out = String::new();
        for (style, text) in &self.pieces {
            let cut = truncate(text, left);
            left = left.saturating_sub(text.width());
            out.push_str(&if colour { paint(*style, cut) } else { cut.to_owned() });
        }
        out
    }
}

/// Returns the longest start of `text` that fits in `width` terminal columns.
pub(super) fn truncate(text: &str, width: usize) -> &str {
    let mut start = text.chars();
    while start.as_str().width() > width {
        start.next_back();
    }
    start.as_str()
}

fn paint(style: Style, text: &str) -> String {
    match style {
        Style::Plain => text.to_owned(),
        Style::Strong => text.bold().to_string(),
        Style::Dim => text.dim().to_string(),
        Style::Good => text.green().to_string(),
        Style::Warning => text.yellow().to_string(),
        Style::Bad => text.red().bold().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_ignores_colour_codes() {
        let line = Line::default().with(Style::Bad, "down").with(Style::Plain, " since noon");
        assert_eq!(line.render(8, false), "down sin");
        let painted = line.render(8, true);
        assert!(painted.contains("down") && painted.ends_with(" sin"), "{painted:?}");
        assert!(painted.contains('\u{1b}'), "{painted:?}");
        assert_eq!(line.render(2, false), "do");
    }
}
