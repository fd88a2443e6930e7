//! `pogo apply`: creates, updates and prunes children to match spec files. `pogo rollback` undoes that.

mod diff;
mod heartbeat;
mod interruption;
mod options;
mod plan;
mod preflight;
mod prune;
mod record;
pub(crate) mod rollback;
mod rolling;

use pogo::{ChildId, Restart, Status};

pub(crate) use self::options::ApplyArgs;
use self::{
    interruption::until_signal,
    plan::Plan,
    record::{Record, Specs},
};
use super::{
    api::Client,
    options::WAIT_HEALTHY_FOR,
    outcome::{Answered, ClientError},
    printing::{names, note},
    rollout::{
        changes_only_labels,
        cluster::{Children, Cluster, Report},
        conflicts::Conflicts,
        watch::{Role, Times, Watch},
    },
    scheduled_runs,
};
use crate::text::SpecFiles;

const WAIT_INTERRUPTED: &str = "the wait was interrupted: all specs are applied, but they are not verified and \
                                nothing is pruned; run the same command again to continue";

pub(super) async fn run(args: &ApplyArgs) -> Result<Answered, ClientError> {
    let client = &Client::of(&args.target)?.wait_for_startup();
    let files = read(args)?;
    let cluster = Cluster::connect(client, args.set.as_deref()).await?;

    let before = cluster.children().await?;
    preflight::check_states(&cluster, args, &files, &before).await?;

    let unrunnable = cluster.check(&files.specs).await?;
    let specs: Vec<_> = files.specs.iter().collect();
    let report = cluster.apply(&specs, args.dry_run || args.rolling.is_some()).await?;
    let mut plan = Plan::new(&report, &files, unrunnable);

    for warning in &plan.warnings {
        note(format_args!("warning: {} cannot run: {}", warning.id, warning.reason));
    }
    let finished = already_ran(&report, &plan);
    let waits = args.rolling.is_some() || args.wait.is_some();
    if waits {
        warn_of_paused(&files, &before);
    }
    if args.dry_run {
        plan.preview(&report.previous, &files.specs);
    }

    let mut record = Record::new(args);
    if let Some(size) = args.rolling {
        rolling::deploy(&cluster, args, size, &files, report, &mut record, &mut plan).await?;
    } else {
        let record = (!plan.dry_run).then_some(&mut record);
        report_changes(&cluster, &files, &report, &before, record).await;
        if waits && plan.dry_run {
            plan.failed = preflight::unrunnable(&plan);
        } else if waits && plan.is_success() {
            let result = until_signal(wait(&cluster, args, &files, &before, &mut plan)).await;
            result.inspect_err(|_| note(WAIT_INTERRUPTED))?;
        }
    }
    if waits && plan.dry_run && plan.is_success() {
        plan.failed = preflight::failed_job(&cluster, &finished).await?;
    }

    // Print the changes that were made, even if the agent fails during pruning.
    let pruned = prune::run(&cluster, &files, &before, args, &mut record, &mut plan).await;
    client.show(&plan, Plan::to_text)?;
    pruned.map(|()| if plan.is_success() { Answered::Done } else { Answered::Refused })
}

/// Returns the finished jobs that do not run again, and says so.
fn already_ran(report: &Report, plan: &Plan) -> Vec<ChildId> {
    let mut finished = report.finished.clone();
    finished.retain(|id| plan.changed.binary_search(id).is_err());
    if !finished.is_empty() {
        note(format_args!(
            "already ran with this spec: {}; `pogo restart ID` runs a job again",
            names(&finished)
        ));
    }
    finished
}

/// Warns about the runs that changing all children at once interrupts, and records the changes. A dry run has no record.
async fn report_changes(
    cluster: &Cluster<'_>,
    files: &SpecFiles,
    report: &Report,
    before: &Children,
    record: Option<&mut Record>,
) {
    let specs: Specs<'_> = files.specs.iter().map(|spec| (&spec.id, spec)).collect();
    let changes = report.previous.iter().filter_map(|old| {
        let new = *specs.get(&old.id)?;
        let child = before.get(&old.id).filter(|_| !changes_only_labels(old, new))?;
        Some((child, old, new))
    });
    scheduled_runs::warn_of_changes(changes, record.is_none());

    if let Some(record) = record
        && !(report.created.is_empty() && report.changed.is_empty())
    {
        // Saving the record reports why there are none.
        record.resume(&Record::all(cluster).await.unwrap_or_default(), &specs, report);
        record.add(&specs, report, before);
        record.save(cluster).await;
    }
}

/// Waits until all children in the files are healthy with the specs that were applied.
async fn wait(
    cluster: &Cluster<'_>,
    args: &ApplyArgs,
    files: &SpecFiles,
    before: &Children,
    plan: &mut Plan,
) -> Result<(), ClientError> {
    let healthy_for = args.healthy_for.unwrap_or(WAIT_HEALTHY_FOR);
    let mut watch = Watch::new(Times { timeout: args.timeout(), healthy_for });
    for spec in &files.specs {
        let is_job = args.healthy_for.is_none() && spec.restart == Restart::Temporary;
        watch.add(&spec.id, if is_job { Role::Job } else { Role::of(spec) }, before);
    }

    let mut conflicts = Conflicts::new(&files.specs);
    plan.record_outcome(watch.until_healthy(cluster, &mut conflicts).await?);
    if plan.is_success() {
        plan.superseded = conflicts.find_all(cluster).await?;
    }
    Ok(())
}

fn warn_of_paused(files: &SpecFiles, children: &Children) {
    let is_paused =
        |id: &&ChildId| children.get(*id).is_some_and(|child| child.status == Status::Paused);
    let paused: Vec<_> = files.sources.keys().filter(is_paused).cloned().collect();
    if !paused.is_empty() {
        note(format_args!("warning: paused, so neither started nor checked: {}", names(&paused)));
    }
}

/// Reads the files, and rejects input that would destroy children or their secrets.
fn read(args: &ApplyArgs) -> Result<SpecFiles, ClientError> {
    let paths = args.paths();
    if paths.is_empty() {
        return Err(ClientError::Usage(
            "name a spec file or directory, or - for standard input".to_owned(),
        ));
    }

    let files =
        SpecFiles::read(&paths).map_err(|(path, reason)| ClientError::File { path, reason })?;
    for path in &files.empty {
        if args.prune {
            let reason = "no specs found, so --prune could stop children by mistake; nothing was \
                          changed. Restore or remove this path, or use `pogo stop`";
            return Err(ClientError::File { path: path.clone(), reason: reason.to_owned() });
        }
        note(format_args!("warning: {}: no specs found", path.display()));
    }

    for spec in &files.specs {
        if let Err(error) = pogo_http::redaction::check(spec)
            && let Some(source) = files.sources.get(&spec.id)
        {
            let reason = format!("{}: {error}", source.locate(&error.to_string()));
            return Err(ClientError::File { path: source.path().to_owned(), reason });
        }
    }
    Ok(files)
}
