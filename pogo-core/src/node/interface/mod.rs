//! The data types that enter and leave the node. `node` exports them, and every layer may use them.

pub mod config;
pub mod event;
pub mod input;
pub mod inspect;
pub mod output;
pub mod request;

mod status_json;
