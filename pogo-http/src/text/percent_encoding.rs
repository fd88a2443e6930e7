//! Percent-encoding for URL path segments.

/// Percent-encodes `text` as one path segment or query value.
pub fn segment(text: &str) -> String {
    let encoded = text.bytes().map(|byte| {
        if byte.is_ascii_alphanumeric() || b"-_~".contains(&byte) {
            char::from(byte).to_string()
        } else {
            // Encode dots too, because URL normalization removes `.` and `..` segments.
            format!("%{byte:02X}")
        }
    });
    encoded.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_id_encodes_to_one_path_segment() {
        assert_eq!(segment("service_monitor/10.0.0.1"), "service_monitor%2F10%2E0%2E0%2E1");
        assert_eq!(segment(".."), "%2E%2E");
        assert_eq!(segment("ü ?#%"), "%C3%BC%20%3F%23%25");
    }
}
