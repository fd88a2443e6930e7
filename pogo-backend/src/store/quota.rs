//! The `quota` parameter of a store's URL.

/// Parses a number of bytes with an optional unit.
///
/// # Errors
/// Returns a message unless `text` is a whole size above zero.
pub fn parse_quota(text: &str) -> Result<u64, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let unit = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "mb" | "m" => 1_000_000,
        "gb" | "g" => 1_000_000_000,
        "mib" | "mi" => 1 << 20,
        "gib" | "gi" => 1 << 30,
        _ => 0,
    };

    // An unknown unit gives 0, which is rejected like a size of zero.
    let bytes = number.parse::<u64>().ok().and_then(|count| count.checked_mul(unit));
    bytes.filter(|bytes| *bytes > 0).ok_or_else(|| {
        format!("invalid `quota` {text:?}: expected a whole size, as in `8GiB` or `500MB`")
    })
}
