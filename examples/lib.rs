//! Small programs that use Pogo. `README.md` lists them.
//!
//! This library is empty. It lets `pogo-tests` depend on the package, so that a build of the whole workspace enables
//! every example.

// Only the examples and their tests use these crates, but a development dependency cannot be optional.
use pogo as _;
#[cfg(feature = "sqlite")]
use rusqlite as _;
#[cfg(feature = "sqlx")]
use sqlx as _;
#[cfg(feature = "tests")]
use {pogo_conformance as _, pogo_sim as _};
