//! Formats errors and panics as reasons that are short enough to send to every member.

use std::{any::Any, error::Error};

use super::failure::CustomerMark;

/// Maximum length of an error or panic message, in bytes. The message is sent to every member.
const REASON_BYTES: usize = 256;

/// Formats an error and its sources, outermost first.
pub fn error_text(error: &(dyn Error + Send + Sync)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source.filter(|cause| !cause.is::<CustomerMark>()) {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    shorten(text)
}

pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned());
    shorten(text.unwrap_or_else(|| "non-string panic payload".to_owned()))
}

pub(crate) fn shorten(mut text: String) -> String {
    let end = (0..=REASON_BYTES).rev().find(|at| text.is_char_boundary(*at));
    text.truncate(end.unwrap_or(0));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_strings_are_truncated_at_a_char_boundary() {
        let text = shorten(format!("a{}", "ü".repeat(200)));
        assert_eq!(text.len(), REASON_BYTES - 1);
        assert_eq!(shorten("short".to_owned()), "short");
    }

    #[test]
    fn error_text_names_the_sources() {
        #[derive(Debug, thiserror::Error)]
        #[error("probe went wrong")]
        struct Outer(#[from] std::fmt::Error);
        let text = error_text(&Outer(std::fmt::Error));
        assert_eq!(text, format!("probe went wrong: {}", std::fmt::Error));
    }
}
