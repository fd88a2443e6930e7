//! Checks where a spec could run, without starting it. `pogo-http` combines both checks.

use std::sync::Arc;

use super::supervisor::Supervisor;
use crate::{id::MemberName, node::PendingReason, runtime::error::Stopped, spec::ChildSpec};

/// The number of specs checked between two inputs of the driver.
const SPECS_PER_READ: usize = 512;

impl<B> Supervisor<B> {
    /// Returns, for each spec, the live members whose kinds, labels and allow-lists match it, or the
    /// reason why there are none.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    #[doc(hidden)]
    pub async fn matching_members(
        &self,
        specs: &[Arc<ChildSpec>],
    ) -> Result<Vec<Result<Vec<MemberName>, PendingReason>>, Stopped> {
        let mut all = Vec::with_capacity(specs.len());
        for specs in specs.chunks(SPECS_PER_READ) {
            let specs = specs.to_vec();
            let read = self.read(move |node| {
                specs.iter().map(|spec| node.matching_members(spec)).collect::<Vec<_>>()
            });
            all.extend(read.await?);
        }
        Ok(all)
    }

    /// Calls `Child::accepts` on this member. That is application code, which may block or panic.
    ///
    /// # Errors
    /// Returns the reason why this member cannot run the spec.
    #[doc(hidden)]
    pub fn accepts(&self, spec: &ChildSpec) -> Result<(), String> {
        let code = self.inner.kinds.code(&spec.kind);
        code.ok_or_else(|| format!("kind {} is unknown", spec.kind))?.accepts(&spec.args)
    }
}
