//! Converts the application's values to JSON, and detects what the conversion would lose.

mod digest;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use pogo_core::json::fields::UnknownFields;
use serde::Deserialize;
use serde_json::{
    Value,
    value::{RawValue, to_raw_value},
};

use self::digest::digest;
use crate::{Cause, Json, error::Failure};

pub(crate) type Raw = Arc<RawValue>;

pub(crate) fn null() -> Raw {
    RawValue::NULL.to_owned().into()
}

/// Decodes a value of the application. The error quotes none of it, so it may be published and logged.
pub(crate) fn decode<'a, T: Deserialize<'a>>(json: &'a RawValue) -> serde_json::Result<T> {
    // Unlike the decoder of bytes, this one does not check each string for UTF-8.
    serde_json::from_str(json.get()).or_else(|_| pogo_core::json::decode(json.get().as_bytes()))
}

/// Returns the JSON of `value` and the value that is read back from it, unless that differs. `what` names the value in an error.
pub(crate) fn round_trip<T: Json>(value: &T, what: &str, max: usize) -> Result<(Raw, T), Failure> {
    let json = limit(to_raw_value(value), what, max)?;
    let copy = match decode(&json) {
        Ok(copy) => copy,
        Err(error) => return Err(unreadable(what, &error)),
    };

    compare(&|| digest(value), digest(&copy), what)?;
    Ok((json, copy))
}

// The following functions are not generic, so that they are compiled only once.

fn limit(json: serde_json::Result<Box<RawValue>>, what: &str, max: usize) -> Result<Raw, Failure> {
    let json = json.map_err(|error| unwritable(what, &error))?;
    let len = json.get().len();
    if len > max {
        return Err(Failure::too_large(what, len, max));
    }
    Ok(json.into())
}

fn compare(
    original: &dyn Fn() -> serde_json::Result<u64>,
    copy: serde_json::Result<u64>,
    what: &str,
) -> Result<(), Failure> {
    let unwritable = |error| unwritable(what, &error);
    let expected = original().map_err(unwritable)?;

    // A value that serializes differently each time, such as one with a random nonce, cannot be compared.
    if copy.map_err(unwritable)? == expected || original().map_err(unwritable)? != expected {
        return Ok(());
    }

    let reason = format!(
        "{what} would change in JSON: look for `Some(None)`, `Some(())`, an optional NaN or infinity, integer keys inside a \
         flattened field, or an untagged variant that an earlier one also matches"
    );
    Err(Failure::permanent(Cause::InvalidValue, reason))
}

fn unwritable(what: &str, error: &serde_json::Error) -> Failure {
    Failure::permanent(Cause::InvalidValue, format!("{what} cannot be written as JSON: {error}"))
}

fn unreadable(what: &str, error: &serde_json::Error) -> Failure {
    let reason = format!("{what} cannot be read back from its JSON, as happens with NaN: {error}");
    Failure::permanent(Cause::InvalidValue, reason)
}

/// Returns the JSON without whitespace, and with the fields of each object in order.
pub(crate) fn canonical(json: &RawValue) -> serde_json::Result<String> {
    // This also limits the depth of the recursion below.
    let mut value: Value = serde_json::from_str(json.get())?;

    // `Value` rounds integers beyond 64 bits, which have at least 19 digits.
    let mut digit_runs = json.get().split(|character: char| !character.is_ascii_digit());
    if digit_runs.all(|digits| digits.len() < 19) {
        value.sort_all_objects();
        return Ok(value.to_string());
    }

    let exact = |part| RawValue::from_string(canonical(part)?);
    if value.is_object() {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json.get())?;
        let fields = fields.into_iter().map(|(name, field)| Ok((name, exact(field)?)));
        serde_json::to_string(&fields.collect::<serde_json::Result<BTreeMap<_, _>>>()?)
    } else if value.is_array() {
        let elements: Vec<&RawValue> = serde_json::from_str(json.get())?;
        serde_json::to_string(&elements.into_iter().map(exact).collect::<Result<Vec<_>, _>>()?)
    } else {
        Ok(if value.is_number() { json.get().to_owned() } else { value.to_string() })
    }
}

/// Returns the name of a field that has a value in `json`, and that `value` has not received from it.
pub(crate) fn ignored_field<T: Json>(
    json: &RawValue,
    value: &T,
    removed: &[&str],
) -> Option<String> {
    let unknown = UnknownFields::of(json.get(), value)?.without(removed)?;
    unknown.fields().find(|field| !field.is_null()).map(|field| field.name.clone())
}
