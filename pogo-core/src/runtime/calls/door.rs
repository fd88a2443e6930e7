//! Takes in the streams over which other members ask for children here.

use std::sync::Arc;

use tokio::{
    runtime::Handle,
    sync::mpsc,
    task::{AbortHandle, JoinSet},
};

use super::{here::Here, served::serve};
use crate::membership::Incoming;

/// Streams that are served at once: another member has one. Further ones wait until one of them ends.
const MOST: usize = 4096;

/// What is asked of this member; it ends when this is dropped.
#[derive(Debug)]
pub(in crate::runtime) struct Door(AbortHandle);

impl Door {
    /// Answers on the runtime of the children, not on that of whoever carries membership.
    pub(in crate::runtime) fn open(
        here: Arc<Here>,
        mut streams: mpsc::Receiver<Incoming>,
        runtime: &Handle,
    ) -> Self {
        let task = runtime.spawn(async move {
            let mut served = JoinSet::new();
            loop {
                tokio::select! {
                    stream = streams.recv(), if served.len() < MOST => match stream.map(|take_up| take_up()) {
                        Some(Ok(stream)) => drop(served.spawn(serve(Arc::clone(&here), stream))),
                        // It broke meanwhile.
                        Some(Err(_)) => {}
                        None => break,
                    },
                    Some(_) = served.join_next() => {}
                }
            }
            // Those who ask already are still answered.
            while served.join_next().await.is_some() {}
        });
        Self(task.abort_handle())
    }
}

impl Drop for Door {
    fn drop(&mut self) {
        self.0.abort();
    }
}
