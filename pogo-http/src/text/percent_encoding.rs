//! Percent-encoding for URL path segments.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The ASCII characters to encode. Dots are included, because URL normalization removes `.` and `..` segments.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');

/// Percent-encodes `text` as one path segment or query value.
pub fn segment(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_id_encodes_to_one_path_segment() {
        assert_eq!(segment("service_monitor/10.0.0.1"), "service_monitor%2F10%2E0%2E0%2E1");
        assert_eq!(segment(".."), "%2E%2E");
        assert_eq!(segment("aZ0-_~+\0\x7f"), "aZ0-_~%2B%00%7F");
        assert_eq!(segment("ü ?#%"), "%C3%BC%20%3F%23%25");
    }
}
