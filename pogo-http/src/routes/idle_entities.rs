//! Decides which children the live views only count. A cluster can have far more idle entities than a client can list.

use std::collections::BTreeSet;

use pogo_core::{
    id::Kind,
    node::{ChildInfo, Status},
};

use crate::status::problem;

/// Returns whether `child` is an idle entity that needs no attention.
pub(crate) fn is_idle_entity(child: &ChildInfo, entity_kinds: &BTreeSet<Kind>) -> bool {
    child.status == Status::Idle && entity_kinds.contains(&child.kind) && problem(child).is_none()
}
