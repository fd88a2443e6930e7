//! A fair choice among futures that a seed can reproduce. The order of `tokio::select!` cannot be seeded.

use std::{future, pin::Pin, task::Poll};

use pogo_core::random::Rng;

/// Returns the output of the first branch that completes. The polling begins at a random branch.
pub(crate) async fn select<T, const N: usize>(
    rng: &mut Rng,
    mut branches: [Pin<&mut (dyn Future<Output = T> + Send)>; N],
) -> T {
    branches.rotate_left(rng.below(N));

    let first_ready = future::poll_fn(|cx| {
        let mut polls = branches.iter_mut().map(|branch| branch.as_mut().poll(cx));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    });

    // The macro yields if the task has no budget left. Otherwise, a branch that needs no budget could starve the others.
    tokio::select! {
        biased;
        output = first_ready => output,
    }
}

/// Waits for an item. Never completes if the source has none left.
pub(crate) async fn some<T>(next: impl Future<Output = Option<T>>) -> T {
    match next.await {
        Some(item) => item,
        None => future::pending().await,
    }
}
