//! Decodes the application's JSON with errors that quote none of it.
//!
//! An error about a state, an argument, a request or a reply can become a child's status, an event or a log line. Their
//! readers, such as the holder of the read-only token, must not learn the application's data.

#[doc(hidden)]
pub mod fields;
mod path;
#[cfg(test)]
mod tests;

use serde::{Deserialize, de};
use serde_json::Error;

/// The start of every message that is known to quote nothing.
const PREFIX: &str = "in `$";

/// The starts of serde's messages that have only counts and names from the code.
const HARMLESS: [&str; 4] = [
    "missing field `",
    "duplicate field `",
    "invalid length ",
    "data did not match any variant of untagged enum ",
];

/// The types in serde's descriptions of an unexpected value, some of which go on to quote it.
const TYPES: [&str; 9] = [
    "string",
    "integer",
    "floating point",
    "boolean",
    "character",
    "null",
    "sequence",
    "map",
    "unit variant",
];

/// Decodes `json`.
///
/// # Errors
/// The message has the path, the expected type and the position, as in
/// ``in `$.cards.*.pin`: invalid type: string, expected u16 at line 1 column 31``. It omits values, the keys of maps, and
/// messages from a type's own `Deserialize`.
pub fn decode<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|error| {
        let message = error.to_string();
        if !error.is_data() || message.starts_with(PREFIX) {
            return error;
        }
        // Tracking the path is slower, so it takes a second pass.
        redact(&error, &message, &path::of_error::<T>(json))
    })
}

/// Returns an error for a `Deserialize` implementation, whose message [`decode`] does not omit. It must quote no value.
pub fn constant_error<E: de::Error>(message: &str) -> E {
    E::custom(format_args!("{PREFIX}`: {message}"))
}

fn redact(error: &Error, message: &str, path: &str) -> Error {
    let position = match error.line() {
        0 => String::new(),
        line => format!(" at line {line} column {}", error.column()),
    };
    let problem = describe(message.strip_suffix(&position).unwrap_or(message));
    let problem = problem.as_deref().unwrap_or("the type's `Deserialize` refuses the value");
    de::Error::custom(format_args!("{PREFIX}{path}`: {problem}{position}"))
}

/// Returns one of serde's own messages without its value, or `None` for any other message.
fn describe(message: &str) -> Option<String> {
    if HARMLESS.iter().any(|it| message.starts_with(it)) {
        return Some(message.to_owned());
    }
    let starts = ["invalid type", "invalid value", "unknown variant", "unknown field"];
    let problem = starts.into_iter().find(|it| message.starts_with(it))?;
    if message.ends_with("`, there are no variants") || message.ends_with("`, there are no fields")
    {
        return Some(problem.to_owned());
    }
    // The value comes first, and may contain the separator.
    let (found, expected) = message.strip_prefix(problem)?.rsplit_once(", expected ")?;
    let found = found.strip_prefix(": ").unwrap_or_default();
    Some(match TYPES.into_iter().find(|it| found.starts_with(it)) {
        Some(found) => format!("{problem}: {found}, expected {expected}"),
        None => format!("{problem}, expected {expected}"),
    })
}
