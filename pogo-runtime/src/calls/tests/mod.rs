//! Tests of calls between members that have no driver.

mod overload;
mod races;
