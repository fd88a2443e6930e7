//! The node's side of the backend session: incoming events and outgoing requests.

mod feed;
mod outbox;
mod publish;
mod records;

pub(in crate::node) use self::{
    feed::Session,
    outbox::{Lookup, Open, Outbox, Purpose},
    publish::Publisher,
};
