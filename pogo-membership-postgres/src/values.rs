//! The arguments and results of procedures.

use std::time::Duration;

use pogo_backend::store::log_store::StoreError;
use pogo_core::record::Key;
use tokio_postgres::{
    Row,
    types::{FromSql, ToSql, Type},
};

use crate::error::broken;

/// A value that knows its SQL type, which an unnamed statement must state.
pub(crate) trait Argument: Sync {
    fn typed(&self) -> (&(dyn ToSql + Sync), Type);
}

macro_rules! arguments {
    ($($rust:ty => $sql:ident,)*) => {$(
        impl Argument for $rust {
            fn typed(&self) -> (&(dyn ToSql + Sync), Type) {
                (self, Type::$sql)
            }
        }
    )*};
}

arguments! {
    bool => BOOL,
    Option<i32> => INT4,
    i64 => INT8,
    Option<i64> => INT8,
    &str => TEXT,
    String => TEXT,
    Option<&str> => TEXT,
    Vec<u8> => BYTEA,
    Option<&[u8]> => BYTEA,
    Vec<i64> => INT8_ARRAY,
    Vec<Option<i64>> => INT8_ARRAY,
    Vec<&str> => TEXT_ARRAY,
    Vec<Option<&str>> => TEXT_ARRAY,
    Vec<&[u8]> => BYTEA_ARRAY,
    Vec<Option<&[u8]>> => BYTEA_ARRAY,
}

/// The output parameters of a procedure, if it has any.
#[derive(Debug)]
pub(crate) struct Reply(pub(crate) Option<Row>);

impl Reply {
    pub(crate) fn get<'a, T: FromSql<'a>>(&'a self, name: &str) -> Result<T, StoreError> {
        let value = self.0.as_ref().and_then(|row| row.try_get(name).ok());
        value.ok_or_else(|| {
            broken(format!("the reply has no valid `{name}`: was Pogo's schema changed?"))
        })
    }
}

pub(crate) fn bigint(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

pub(crate) fn millis(duration: Duration) -> i64 {
    bigint(duration.as_millis())
}

/// Returns one field of each item, as an array argument.
pub(crate) fn column<'a, I, T>(items: &'a [I], field: impl Fn(&'a I) -> T) -> Vec<T> {
    items.iter().map(field).collect()
}

pub(crate) fn key_bytes(keys: &[Key]) -> Vec<&[u8]> {
    keys.iter().map(|key| key.as_str().as_bytes()).collect()
}
