//! `pogo rollback`: chooses a recorded deploy, undoes it and verifies the result.

use std::{
    num::NonZeroUsize,
    time::{Duration, SystemTime},
};

use clap::Args;
use pogo_http::display::rfc3339;

use super::{
    Rollback,
    survey::{Step, Survey},
};
use crate::{
    client::{
        api::Client,
        apply::{
            interruption::until_signal,
            plan::Plan,
            preflight,
            record::{Change, Record},
        },
        options::Target,
        options::{DEFAULT_TIMEOUT, WAIT_HEALTHY_FOR, batch_size, wait_time},
        outcome::{Answered, ClientError},
        printing::{names, note},
        readiness::is_suspended,
        rollout::{
            cluster::Cluster,
            conflicts::Conflicts,
            watch::{Role, Times},
        },
        scheduled_runs,
        stored_state::StateDeletion,
    },
    text::{REPLICA_OF, duration},
};

/// Undoes the latest `pogo apply`, and waits until the children are healthy
///
/// Restores the previous specs in batches, creates pruned children again without their state, and stops the
/// children that the deploy created. Jobs are not repeated. Running the command again continues the same rollback;
/// to go back further, apply the earlier files.
///
/// If the rollback would delete a stored state, by stopping a child or by changing its kind, it changes nothing unless it
/// gets --delete-state. The run history of a scheduled program does not count. To keep the state of a created child and
/// roll back the others, pause it first.
///
/// A rollback cannot undo `pogo replace` or `pogo stop`. If either was used after the latest deploy, and the rollback
/// would stop children, it only prints its plan and exits with code 1. To confirm, add `--stop-created` or name a
/// child. `--dry-run` needs no confirmation.
///
/// The cluster keeps the latest change of each child, for up to 64 deploys and 16 MiB of specs. A deploy is not
/// recorded if it changes more than 10,000 children, or if its record exceeds 1 MiB after compression.
/// It then prints a warning, and --rolling can still roll back its own changes.
///
/// The records are not part of a snapshot. Reading them, also with `GET /v1/deploys`, needs the full-access token.
/// They include `env` values, which stay until the next deploy of that child. After `pogo stop`, any later deploy
/// deletes them.
#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    /// Undo only the latest deploy of this child or replica group
    #[arg(value_name = "ID")]
    name: Option<String>,
    /// Restore N children at a time [default: as in the deploy, or as many as their groups allow]
    #[arg(long, value_name = "N", value_parser = batch_size)]
    rolling: Option<NonZeroUsize>,
    /// Restore all children together, even the last ready replicas of a group
    #[arg(long, conflicts_with = "rolling")]
    at_once: bool,
    /// Wait up to this long for each batch to become healthy [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = wait_time, num_args = 0..=1, default_missing_value = "5m")]
    wait: Option<Duration>,
    /// How long the children must stay healthy [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    healthy_for: Option<Duration>,
    /// Stop the children that the deploy created, even if a child was replaced or stopped manually since
    #[arg(long)]
    stop_created: bool,
    #[command(flatten)]
    deletion: StateDeletion,
    /// Print the planned changes, field by field, without applying them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn run(args: RollbackArgs) -> Result<Answered, ClientError> {
    let client = &Client::of(&args.target)?.wait_for_startup();
    let cluster = Cluster::connect(client, None).await?;
    let record = choose(Record::all(&cluster).await?, args.name.as_deref())?;
    let cluster = Cluster { set: record.set.as_deref(), ..cluster };
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(record.id);
    note(format_args!("the deploy to undo is that of {}", rfc3339(time)));

    let times = Times {
        timeout: args.wait.unwrap_or(DEFAULT_TIMEOUT),
        healthy_for: args.healthy_for.unwrap_or(WAIT_HEALTHY_FOR),
    };
    let size = args.rolling.or(record.rolling).unwrap_or(NonZeroUsize::MAX);
    let mut plan = Plan::default();
    plan.dry_run = args.dry_run;
    let mut rollback =
        Rollback::new(&cluster, &record.changes, size, times, args.deletion, &mut plan);

    let survey = Survey::take(&cluster, &record.changes).await?;
    rollback.check_states(&survey).await?;
    if rollback.needs_confirmation(&args, &record, &survey) {
        client.show(&plan, Plan::to_text)?;
        return Ok(Answered::Refused);
    }

    if !args.dry_run {
        record.heartbeat.set_id(record.id);
    }
    let work = until_signal(Box::pin(rollback.run_as_command(&args)));
    let result = record.heartbeat.during(client, work).await;
    if result.is_err() && !args.dry_run {
        note(format_args!(
            "the rollback was interrupted after {}: run the same command again, through any agent, to continue",
            plan.progress()
        ));
    }

    result?;
    client.show(&plan, Plan::to_text)?;
    Ok(if plan.is_success() { Answered::Done } else { Answered::Refused })
}

/// Returns the latest deploy, or that part of the latest deploy of `name` which concerns it.
fn choose(records: Vec<Record>, name: Option<&str>) -> Result<Record, ClientError> {
    let is_named = |change: &Change, name: &str| {
        let mut specs = change.previous.iter().chain(&change.applied);
        specs.any(|spec| {
            spec.id.as_str() == name
                || spec.labels.get(REPLICA_OF).is_some_and(|group| group == name)
        })
    };
    let select = |mut record: Record| {
        let Some(name) = name else { return Some(record) };
        record.changes.retain(|_, change| is_named(change, name));
        (!record.changes.is_empty()).then_some(record)
    };

    let problem = match (records.into_iter().find_map(select), name) {
        (Some(record), _) if !record.changes.is_empty() => return Ok(record),
        (Some(_), _) => "the latest deploy was too large to record".to_owned(),
        (None, Some(name)) => format!("no deploy of {name:?} is recorded"),
        (None, None) => "no deploy is recorded".to_owned(),
    };
    let error = format!("{problem}, so nothing was changed: apply the earlier files instead");
    Err(ClientError::Refused { error, code: "not_found".to_owned() })
}

impl Rollback<'_> {
    /// Returns whether the rollback would delete children although the operator may mean a later, unrecorded change. If
    /// so, it explains that and turns the plan into a preview.
    fn needs_confirmation(
        &mut self,
        args: &RollbackArgs,
        record: &Record,
        survey: &Survey,
    ) -> bool {
        if args.name.is_some() || args.stop_created || record.changed_since.is_empty() {
            return false;
        }

        let created = survey.with(Step::Stop);
        if created.is_empty() {
            return false;
        }

        note(format_args!(
            "a rollback cannot undo what was replaced or stopped after that deploy: {}",
            names(&record.changed_since)
        ));
        if args.dry_run {
            note("without --dry-run, this rollback needs --stop-created");
            return false;
        }
        note(format_args!(
            "nothing was changed, because undoing the deploy would delete {}, including state and history; \
             to do that, run `pogo rollback --stop-created`",
            names(&created)
        ));

        self.preview(survey, args.at_once);
        self.plan.dry_run = true;
        true
    }

    async fn run_as_command(&mut self, args: &RollbackArgs) -> Result<(), ClientError> {
        let survey = self.survey().await?;
        self.plan.unchanged = survey.with(Step::Done);
        if survey.steps.values().all(|step| *step == Step::Done) && self.plan.is_success() {
            note("nothing is left to roll back; to go back further, apply the earlier files");
        }

        if !args.at_once {
            let ids = survey.with(Step::Restore);
            let changes = ids.iter().filter_map(|id| self.changes.get(id));
            let specs = changes
                .filter_map(|change| change.applied.as_ref().zip(change.previous.as_ref()))
                .collect();
            let refused = preflight::refused_in_batches(
                self.cluster,
                specs,
                "to change the whole group, use --at-once",
            )
            .await?;
            if !refused.is_empty() {
                note("the rollback was not started; nothing was changed");
                self.plan.record_failures(refused);
                return Ok(());
            }
        }

        if args.dry_run {
            self.preview(&survey, args.at_once);
            return Ok(());
        }

        if args.at_once {
            self.stop(survey.with(Step::Stop), &survey.children).await?;
            let ids = [Step::Recreate, Step::Restore, Step::Update].map(|step| survey.with(step));
            self.restore(&ids.concat(), &survey.children).await?;
        } else {
            self.run(None).await?;
        }
        self.verify().await
    }

    fn preview(&mut self, survey: &Survey, at_once: bool) {
        self.plan.created = survey.with(Step::Recreate);
        self.plan.changed = [survey.with(Step::Restore), survey.with(Step::Update)].concat();
        self.plan.stopped = survey.with(Step::Stop);

        let changes = self.plan.changed.iter().filter_map(|id| self.changes.get(id));
        let current: Vec<_> = changes.filter_map(|change| change.applied.clone()).collect();
        self.plan.preview(&current, self.previous(&self.plan.changed));

        let restarted = if at_once { survey.with(Step::Restore) } else { Vec::new() };
        let ids = self.plan.stopped.iter().chain(&restarted);
        scheduled_runs::warn(ids.filter_map(|id| survey.children.get(id)), true);
    }

    /// Checks that every child has its previous spec and is healthy. One that has failed may still recover.
    async fn verify(&mut self) -> Result<(), ClientError> {
        self.plan.unchanged.retain(|id| !self.handled.contains_key(id));
        if !self.plan.is_success() {
            return Ok(());
        }

        let ids = [&self.plan.created[..], &self.plan.changed, &self.plan.unchanged].concat();
        let specs = self.previous(&ids);
        let children = self.cluster.children().await?;
        for spec in &specs {
            if children.get(&spec.id).is_some_and(is_suspended) && !self.watch.contains(&spec.id) {
                self.watch.add(&spec.id, Role::of(spec), &children);
            } else if !self.watch.contains(&spec.id) {
                self.watch.add_failing(&spec.id, Role::of(spec));
            }
        }

        let mut conflicts = Conflicts::new(specs);
        self.plan.record_outcome(self.watch.until_healthy(self.cluster, &mut conflicts).await?);
        if self.plan.is_success() {
            self.plan.superseded = conflicts.find_all(self.cluster).await?;
        } else if self.plan.failed.is_some() {
            note("the previous specs are restored, but not every child is healthy");
        }
        Ok(())
    }
}
