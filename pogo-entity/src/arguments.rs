//! The JSON form of a method's arguments.
//!
//! The required arguments look like the single argument of a listed handler, so that an entity can adopt the attribute.
//! Optional arguments follow them, and are omitted from the end while they are `None`.
//!
//! | Arguments that are sent | JSON |
//! |---|---|
//! | None | `null` |
//! | One | Its value |
//! | Several, of which at least two are required | `[a, b, c]` |
//! | Several, of which one is required | `{"$args": [a, b]}`, because that argument could itself be an array |
//!
//! A release that makes all but the first argument optional still gets `[a, b]` from older callers. It therefore reads an array
//! as the list of arguments if that array is not a valid first argument.

use std::vec;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::{
    Cause, Json,
    error::Failure,
    handlers::decode_args,
    json::{Raw, null},
};

/// The number of arguments that a handler takes.
#[derive(Debug, Clone, Copy)]
pub struct Parameters {
    /// The number that every request has.
    pub required: usize,
    /// The number including the optional ones.
    pub total: usize,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Marked<T> {
    #[serde(rename = "$args")]
    values: T,
}

/// Returns the list in `json` if that has the marked form.
fn marked(json: &RawValue) -> Option<Vec<&RawValue>> {
    // Serde would also read a struct from an array.
    let object = Some(json.get()).filter(|text| text.starts_with('{'))?;
    serde_json::from_str::<Marked<_>>(object).ok().map(|list| list.values)
}

/// Combines the JSON of each argument.
pub(crate) fn join(mut values: Vec<Raw>, required: usize) -> serde_json::Result<Raw> {
    while values.len() > required && values.last().is_some_and(|value| value.get() == "null") {
        values.pop();
    }

    Ok(match &values[..] {
        [] => null(),
        [only] if marked(only).is_none() => Raw::clone(only),
        _ if required >= 2 => to_raw_value(&values)?.into(),
        _ => to_raw_value(&Marked { values })?.into(),
    })
}

/// The arguments of a request that are not decoded yet.
#[derive(Debug)]
pub struct Arguments<'a> {
    values: vec::IntoIter<&'a RawValue>,
    /// The number of parameters, while the next value may instead be the list of all arguments.
    possible_list: Option<usize>,
    removed_fields: &'static [&'static str],
}

impl<'a> Arguments<'a> {
    pub(crate) fn single(json: &'a RawValue) -> Self {
        Self { values: vec![json].into_iter(), possible_list: None, removed_fields: &[] }
    }

    pub(crate) fn ignoring(self, removed_fields: &'static [&'static str]) -> Self {
        Self { removed_fields, ..self }
    }

    pub(crate) fn split(json: &'a RawValue, parameters: Parameters) -> Result<Self, Failure> {
        let Parameters { required, total } = parameters;
        let list = marked(json);
        let possible_list = (list.is_none() && required < 2).then_some(total);
        let values = match list {
            Some(values) => values,
            None if required >= 2 => serde_json::from_str(json.get()).unwrap_or_default(),
            None => vec![json],
        };

        if values.len() < required {
            let reason = format!("invalid arguments: expected a list of {required} values");
            return Err(Failure::permanent(Cause::InvalidValue, reason));
        }

        // Ignoring an argument of a newer release could change the meaning of the request.
        if values.iter().skip(total).any(|value| value.get() != "null") {
            let reason = format!(
                "the request has {} arguments, but the handler on this member takes {total}",
                values.len()
            );
            return Err(Failure::temporary(Cause::UnknownHandler, reason));
        }

        Ok(Self { values: values.into_iter(), possible_list, removed_fields: &[] })
    }

    /// Decodes the next argument. An omitted one is `null`.
    ///
    /// # Errors
    /// Returns an error if the argument has another type, or a field that this release does not know.
    pub fn decode<T: Json>(&mut self) -> Result<T, Failure> {
        let json = self.next();
        let possible_list = self.possible_list.take();
        let result = decode_args(json, self.removed_fields);

        // An older release may send all arguments as a plain array, because it requires more of them.
        if is_invalid(&result) && self.unpack(json, possible_list) {
            let first = decode_args(self.next(), self.removed_fields);
            if !is_invalid(&first) {
                return first;
            }
        }
        result
    }

    fn next(&mut self) -> &'a RawValue {
        self.values.next().unwrap_or(RawValue::NULL)
    }

    /// Continues with the elements of `json`, if that is a list of several arguments and of at most `total`.
    fn unpack(&mut self, json: &'a RawValue, total: Option<usize>) -> bool {
        let list: Vec<&RawValue> = serde_json::from_str(json.get()).unwrap_or_default();
        let is_list = total.is_some_and(|most| (2..=most).contains(&list.len()));
        if is_list {
            self.values = list.into_iter();
        }
        is_list
    }
}

fn is_invalid<T>(result: &Result<T, Failure>) -> bool {
    result.as_ref().is_err_and(|failure| failure.cause == Cause::InvalidValue)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn send(values: &[Value], required: usize) -> Raw {
        join(values.iter().map(|it| to_raw_value(it).unwrap().into()).collect(), required).unwrap()
    }

    fn receive(json: &RawValue, required: usize, total: usize) -> Result<Vec<Value>, Failure> {
        let mut arguments = Arguments::split(json, Parameters { required, total })?;
        (0..total).map(|_| arguments.decode()).collect()
    }

    #[test]
    fn required_arguments_have_the_form_of_a_listed_handler() {
        assert_eq!(send(&[], 0).get(), "null");
        assert_eq!(send(&[json!([1, 2])], 1).get(), "[1,2]");
        assert_eq!(send(&[json!(1), json!(null)], 1).get(), "1");
        assert_eq!(send(&[json!(1), json!(null), json!(null)], 2).get(), "[1,null]");
    }

    #[test]
    fn every_value_arrives_in_its_own_position() {
        let samples = [json!(null), json!([1, 2]), json!([[1]]), json!({"$args": [1, 2]})];
        for required in 1..=3 {
            for choice in 0..64 {
                let values = [0, 2, 4].map(|shift| samples[(choice >> shift) % 4].clone());
                assert_eq!(receive(&send(&values, required), required, 3).unwrap(), values);
            }
        }
    }

    #[test]
    fn older_handler_refuses_only_an_argument_that_has_a_value() {
        for required in 0..=2 {
            let known = vec![json!([7]); required];
            let request = |added| send(&[known.clone(), vec![added]].concat(), required.max(1));
            assert_eq!(receive(&request(json!(null)), required, required).unwrap(), known);
            let failure = receive(&request(json!(1)), required, required).unwrap_err();
            assert_eq!((failure.cause, failure.is_retryable), (Cause::UnknownHandler, true));
        }
    }

    #[test]
    fn arguments_that_have_become_optional_arrive_from_an_older_caller() {
        fn gift<T: Json>(sent: &[Value], required: usize) -> Option<(T, Option<u8>)> {
            let json = send(sent, required);
            let mut it = Arguments::split(&json, Parameters { required: 1, total: 2 }).unwrap();
            Some((it.decode().ok()?, it.decode().ok()?))
        }
        assert_eq!(gift(&[json!(5), json!(6)], 2), Some((5, Some(6))));
        assert_eq!(gift(&[json!([5]), json!(6)], 2), Some((vec![5], Some(6))));
        assert_eq!(gift(&[json!([5, 6])], 1), Some((vec![5, 6], None)));
        assert_eq!(gift::<u8>(&[json!([5])], 1), None);
        assert_eq!(gift::<u8>(&[json!(5), json!(6), json!(7)], 3), None);
        assert_eq!(gift::<u8>(&[json!([5, 6]), json!(7)], 1), None);
    }

    #[test]
    fn missing_argument_is_invalid() {
        for json in [json!(1), json!([1]), json!({"$args": []})] {
            let failure = receive(&to_raw_value(&json).unwrap(), 2, 2).unwrap_err();
            assert_eq!(failure.cause, Cause::InvalidValue);
        }
    }
}
