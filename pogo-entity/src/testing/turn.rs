//! Makes a write in a unit test behave like a turn on a member.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use crate::{
    Context, Entity,
    context::{Changes, Host},
    json::round_trip,
    space,
    time::Time,
};

/// A write on a [`TestContext`](super::TestContext) that has begun. The methods that it calls are part of it.
pub struct TestTurn<E> {
    before: Box<E>,
    outgoing: usize,
    alarm: Option<Time>,
    is_deleted: bool,
    _running: Running,
}

/// Marks the context as free again, also after a panic.
struct Running(Arc<AtomicBool>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

impl<E: Entity> TestTurn<E> {
    /// Returns `None` on a member, and inside another write.
    ///
    /// # Panics
    /// Panics if a member could not have stored the state.
    pub fn begin(state: &E, cx: &Context<E>) -> Option<Self> {
        let Host::Test { is_in_turn, .. } = &cx.scope.host else { return None };
        let running = (!is_in_turn.swap(true, Relaxed)).then(|| Running(Arc::clone(is_in_turn)))?;

        let Changes { outgoing, alarm, is_deleted } = &cx.scope.changes;
        Some(Self {
            before: Box::new(read_back(state)),
            outgoing: outgoing.len(),
            alarm: *alarm,
            is_deleted: *is_deleted,
            _running: running,
        })
    }

    /// Like [`begin`](Self::begin), for a write that can change its context. After a deletion, it starts from the default state.
    pub fn begin_mut(state: &mut E, cx: &mut Context<E>) -> Option<Self> {
        let turn = Self::begin(state, cx)?;
        if turn.is_deleted {
            *state = E::default();
            cx.scope.changes.is_deleted = false;
            cx.scope.changes.alarm = None;
        }
        Some(turn)
    }

    /// Discards the changes of a write that `has_failed`, and otherwise passes the state through JSON.
    ///
    /// # Panics
    /// Panics if a member would refuse to store the state.
    pub fn end(self, state: &mut E, has_failed: bool) {
        *state = if has_failed { *self.before } else { read_back(state) };
    }

    /// Like [`end`](Self::end), for a write that can change its context.
    pub fn end_mut(self, state: &mut E, cx: &mut Context<E>, has_failed: bool) {
        if has_failed {
            let changes = &mut cx.scope.changes;
            changes.outgoing.truncate(self.outgoing);
            changes.alarm = self.alarm;
            changes.is_deleted = self.is_deleted;
        }
        self.end(state, has_failed);
    }
}

impl<E> std::fmt::Debug for TestTurn<E> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TestTurn").finish_non_exhaustive()
    }
}

#[expect(clippy::panic, reason = "this fails the user's test, whose method has no error for it")]
fn read_back<E: Entity>(state: &E) -> E {
    match round_trip(state, "the state", space::STATE_BYTES) {
        Ok((_, copy)) => copy,
        Err(failure) => panic!("a member would refuse this write: {}", failure.reason),
    }
}
