//! Logs the runs that are still stuck when their member has shut down (R7).

use pogo_core::invisible::Escaped;

use crate::{
    LOG,
    child::{
        kinds::Kinds,
        run::{Execution, Run},
    },
};

/// The maximum number of runs that are named. All runs of a blocked runtime are stuck.
const MAX_NAMED: usize = 20;

/// Logs each run, beginning with those that occupy a thread.
pub(super) fn log_at_shutdown(mut stuck: Vec<&Run>, kinds: &Kinds) {
    stuck.sort_by_cached_key(|run| !run.polls.any() && !run.control().has_closures());
    let unnamed = stuck.split_off(stuck.len().min(MAX_NAMED));

    for run in stuck {
        log_run(run, kinds);
    }
    if !unnamed.is_empty() {
        tracing::error!(target: LOG, children = unnamed.len(), "more children are stuck at shutdown");
    }
}

fn log_run(run: &Run, kinds: &Kinds) {
    let child = Escaped(&run.start.child);
    let member = Escaped(&run.member);
    let kind = &run.start.spec.kind;

    let has_own_code = run.polls.any() || run.control().has_closures();
    if run.execution == Execution::Job && !has_own_code {
        return tracing::warn!(
            target: LOG, %child, %member,
            "work that a job has spawned through tokio is stuck at shutdown; exit the process now, before another member starts the job"
        );
    }

    if run.execution == Execution::Isolated {
        return tracing::warn!(
            target: LOG, %child, %member,
            "an isolated child is stuck at shutdown; exit the process now, before another member starts the child"
        );
    }

    let is_entity = kinds.code(kind).is_some_and(|code| code.entity_settings().is_some());
    let remedy = if is_entity {
        "move blocking work out of its handlers, because `Builder::isolate` does not apply to entities".to_owned()
    } else {
        format!("call `Builder::isolate({:?})` so that it cannot delay the exit", kind.as_str())
    };
    tracing::error!(
        target: LOG, %child, %member,
        "a child is stuck at shutdown, and can keep this process running beside its successor; kill the process, and {remedy}"
    );
}
