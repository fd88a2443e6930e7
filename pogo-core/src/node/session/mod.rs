//! The node's side of the backend session: incoming events and outgoing requests.

mod feed;
mod operations;
mod outbox;
mod publish;
mod records;
mod responses;
mod window;

pub(in crate::node) use self::{
    feed::Session,
    operations::{Lookup, Purpose},
    outbox::{Open, Outbox},
    publish::Publisher,
};
