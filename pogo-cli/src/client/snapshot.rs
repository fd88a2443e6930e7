//! `pogo snapshot`: saves the cluster's children to a file and restores them.

use std::{
    collections::BTreeSet,
    env,
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    pin::pin,
    time::{Duration, Instant},
};

use bytes::Bytes;
use clap::Subcommand;
use futures_util::stream;
use http_body_util::BodyExt;
use hyper::{Method, body::Incoming};
use pogo::snapshot::{RestoreOptions, RestoreReport, SnapshotFile, SnapshotSummary};
use pogo_backend::Waiver;
use pogo_http::spool::Spool;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{
    api::Client,
    connection::Upload,
    options::Target,
    outcome::{Answered, ClientError},
    printing::note,
    restore_report::{describe_restore, failures},
    table::printable,
};
use crate::text::{REPLICA_OF, exact_name};

/// How long a transfer may make no progress.
const TIMEOUT: Duration = Duration::from_mins(15);
const CHUNK_BYTES: u64 = 64 * 1024;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const PARTIAL_FILE: &str = "this snapshot was saved during an unfinished restore or after a loss of data, so it may lack children; \
    also restore the backup that `pogo snapshot save` has kept as FILE.previous";

/// Saves or restores children and their state, for a backup or a change of backend
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Writes specs, state, stopped and finished children, cordons and the fencing epoch to a file
    ///
    /// Children keep running, and the file has their checkpoints as of one instant. If it is not
    /// exact in this sense, the command writes nothing and gives the reason, unless it gets
    /// --allow-inexact. To include the state that children hand over when they stop, save through
    /// an agent with --weight 0 after stopping all others. See docs/production/snapshots.md.
    ///
    /// An existing backup is kept as FILE.previous if it is exact and the new one is not, if it is much larger than the new
    /// one, if checkpoints are missing, or if a restore is unfinished.
    ///
    /// The file has a format version and a checksum, and names its scope. A save that is not exact fails if the
    /// fencing epoch rises while it runs, or if a child ends and its retention expires. Save again in that case.
    ///
    /// The command verifies a private temporary copy in the directory of FILE, or in `TMPDIR` (by default `/tmp`) for
    /// a pipe. The member holds the specs and up to 16 MiB of states in memory. On a store, it keeps further
    /// states and sharded entities in its own `TMPDIR`.
    ///
    /// A transfer times out only if it makes no progress: after 30 s if a client stops reading, and otherwise after
    /// at least 10 minutes.
    Save {
        /// File to create or replace; - writes to standard output
        file: PathBuf,
        /// Write the snapshot even if it is not exact; `POGO_ACCEPT_LOSS=yes` implies this
        #[arg(long)]
        allow_inexact: bool,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
    /// Merges a snapshot from any backend into the cluster
    ///
    /// Newer changes are left alone, so restoring twice is safe. A running child restarts only if
    /// the saved state replaces its checkpoint. Nothing is changed if the file is damaged, if the
    /// cluster cannot run one of its children, or if it is not exact and --allow-inexact is missing. With `quorum=N`, the member must reach a quorum of voters.
    ///
    /// A saved entity becomes a row if its kind is sharded here, and a child otherwise. A whole file needs sharded kinds
    /// without entities, and those do not run until the restore has finished.
    ///
    /// Until a restore of a whole file has finished, `pogo status` and `pogo wait` fail, and no save is exact. If it was
    /// interrupted, run the command again, or give up with --abandon. A file that was saved meanwhile may lack
    /// children, so its restore exits with code 1.
    ///
    /// A restore that changes no child says why, and exits with code 0. With --id, it omits the revisions of sets,
    /// and an id that is not in the file is an error. A revived scheduled job begins at its next due time, without
    /// its run history.
    ///
    /// A restore writes into the scope of the member that receives it, and prints a notice if the snapshot has
    /// another one. It is refused if the snapshot has entities and no member of the target scope runs any of their
    /// kinds. That usually means that the agent lacks `--scope`. If the move is intended, add `--other-scope`.
    ///
    /// The member verifies a private temporary copy in its `TMPDIR`, and so does this command for a pipe or --id. The
    /// member holds the specs and 16 states at a time in memory.
    Restore {
        /// File written by `pogo snapshot save`; - reads standard input
        #[arg(required_unless_present_any = ["abandon", "accept_loss"])]
        file: Option<PathBuf>,
        /// Also restore children that were stopped after the snapshot was saved
        #[arg(long)]
        revive: bool,
        /// Accept children whose kind, labels or program no current member offers
        #[arg(long)]
        allow_pending: bool,
        /// Restore only this child or replica group, and no cordons; may be repeated
        #[arg(long = "id", value_name = "ID")]
        ids: Vec<String>,
        /// Set the children given with --id back to their saved state, even if they are in use or
        /// deleted. The newer state is retained as a fork; see `pogo state`
        #[arg(long, requires = "ids")]
        overwrite: bool,
        /// Pause the entities that have pending messages or effects, until `pogo resume`
        #[arg(long)]
        paused: bool,
        /// Accept entities from another scope, although no member here runs their kinds
        #[arg(long)]
        other_scope: bool,
        /// Accept a snapshot that is not exact; `POGO_ACCEPT_LOSS=yes` implies this
        #[arg(long)]
        allow_inexact: bool,
        /// Print what would be restored, without changing anything
        #[arg(long)]
        dry_run: bool,
        /// Give up an interrupted restore instead, and keep the children as they are
        #[arg(long, conflicts_with_all = ["file", "revive", "allow_pending", "ids", "overwrite", "paused", "other_scope", "allow_inexact", "dry_run"])]
        abandon: bool,
        /// Accept the problem `data-loss` instead, and continue with the data that the store has. Lost sharded
        /// entities start empty
        #[arg(long, conflicts_with_all = ["file", "revive", "allow_pending", "ids", "overwrite", "paused", "other_scope", "allow_inexact", "dry_run", "abandon"])]
        accept_loss: bool,
        /// Connection and output options
        #[command(flatten)]
        target: Target,
    },
}

/// What `save` prints.
#[derive(Debug, Serialize)]
struct Saved {
    #[serde(flatten)]
    summary: SnapshotSummary,
    scope: Option<String>,
    /// Where the earlier backup is kept, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<String>,
}

/// A file that is ready to be restored.
struct Verified {
    upload: Upload,
    /// It describes the whole file, even if only some children are uploaded.
    summary: SnapshotSummary,
    /// `None` also if the file does not record whether it is exact.
    why_inexact: Option<String>,
}

/// The response to `--abandon`.
#[derive(Debug, Serialize, Deserialize)]
struct Abandoned {
    abandoned: bool,
}

/// The response to `--accept-loss`.
#[derive(Debug, Serialize, Deserialize)]
struct AcceptedLoss {
    accepted: Vec<String>,
}

/// One line of the response to a restore.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Line {
    Report(RestoreReport),
    Progress { done: usize, total: usize },
    Failed { error: String, code: String },
}

pub(crate) async fn run(command: SnapshotCommand) -> Result<Answered, ClientError> {
    match command {
        SnapshotCommand::Save { file, allow_inexact, target } => {
            save(&Client::of(&target)?.wait_for_startup(), &file, allow_inexact).await?;
        }
        SnapshotCommand::Restore { accept_loss: true, target, .. } => {
            accept_loss(&Client::of(&target)?.wait_for_startup()).await?;
        }
        SnapshotCommand::Restore { abandon: true, target, .. }
        | SnapshotCommand::Restore { file: None, target, .. } => {
            abandon(&Client::of(&target)?.wait_for_startup()).await?;
        }
        SnapshotCommand::Restore {
            file: Some(file),
            revive,
            allow_pending,
            ids,
            overwrite,
            paused,
            other_scope,
            allow_inexact,
            dry_run,
            abandon: false,
            accept_loss: false,
            target,
        } => {
            let mut options = RestoreOptions::default();
            options.revive = revive;
            options.allow_pending = allow_pending;
            options.overwrite = overwrite;
            options.paused = paused;
            options.other_scope = other_scope;
            options.allow_inexact = allow_inexact;
            options.dry_run = dry_run;

            return restore(&Client::of(&target)?.wait_for_startup(), &file, &ids, options).await;
        }
    }
    Ok(Answered::Done)
}

async fn restore(
    client: &Client,
    file: &Path,
    ids: &[String],
    options: RestoreOptions,
) -> Result<Answered, ClientError> {
    let RestoreOptions { revive, allow_pending, overwrite, paused, other_scope, dry_run, .. } =
        options;
    let Verified { upload, summary, why_inexact } =
        prepare_upload(file, ids).map_err(|error| file_error(file, &error))?;

    let mut path = format!(
        "/v1/snapshot?revive={revive}&allow_pending={allow_pending}&overwrite={overwrite}&paused={paused}\
         &other_scope={other_scope}&dry_run={dry_run}"
    );
    if let Some(reason) = why_inexact {
        let remedy = "nothing was restored: use an exact backup, such as FILE.previous";
        check_inexact(&reason, options.allow_inexact, remedy)?;

        // An agent of 0.8.0 restores any snapshot, and refuses this parameter.
        if client.agent.text("/v1/openapi.json").await?.contains("allow_inexact") {
            path.push_str("&allow_inexact=true");
        }
    }

    let response = open(client, &path, Some(upload)).await?;
    let report = follow_restore(client, response, dry_run).await?;
    if let Some(scope) = &report.from_scope {
        let notice = "which differs from that of this agent";
        drop(writeln!(io::stderr(), "pogo: the snapshot is from the scope {scope:?}, {notice}"));
    }
    client.show(&report, |report| describe_restore(report, dry_run, overwrite))?;

    let mut errors = failures(&report, overwrite);
    if summary.during_restore && ids.is_empty() {
        errors.push(PARTIAL_FILE.to_owned());
    }
    if errors.is_empty() {
        return Ok(Answered::Done);
    }

    drop(writeln!(io::stderr(), "pogo: {}", errors.join("\npogo: ")));
    Ok(Answered::Refused)
}

/// Refuses a snapshot that is not exact for `reason`. Only warns if the flag or the waiver allows it.
fn check_inexact(reason: &str, is_allowed: bool, remedy: &str) -> Result<(), ClientError> {
    let problem = format!(
        "the snapshot is not exact, so it can lack acknowledged writes, and lose or repeat messages between entities: {}",
        printable(reason)
    );
    if is_allowed || Waiver::Loss.is_given() {
        drop(writeln!(io::stderr(), "pogo: warning: {problem}"));
        return Ok(());
    }

    let error = format!("{problem}; {remedy}, or add --allow-inexact");
    Err(ClientError::Refused { error, code: "inexact".to_owned() })
}

async fn abandon(client: &Client) -> Result<(), ClientError> {
    let response: Abandoned =
        client.agent.request(Method::POST, "/v1/snapshot/abandon", None).await?;

    let text = if response.abandoned {
        "the restore is abandoned; keep its file, because the next save may lack children\n"
    } else {
        "no restore is unfinished\n"
    };
    client.show(&response, |_| text.to_owned())
}

async fn accept_loss(client: &Client) -> Result<(), ClientError> {
    let response: AcceptedLoss =
        client.agent.request(Method::POST, "/v1/snapshot/accept-loss", None).await?;

    let text = if response.accepted.is_empty() {
        "no loss is reported\n".to_owned()
    } else {
        format!("the loss is accepted for: {}\n", printable(&response.accepted.join(", ")))
    };
    client.show(&response, |_| text.clone())
}

/// Verifies a snapshot file, and reduces it to the children called `names` if there are any.
fn prepare_upload(file: &Path, names: &[String]) -> io::Result<Verified> {
    let mut source = read(file)?;
    let snapshot = SnapshotFile::open(&mut source)?;
    let summary = snapshot.summary();
    let why_inexact = snapshot.known_inexactness().map(str::to_owned);

    if !names.is_empty() {
        let mut selected = Spool::new(&env::temp_dir());
        select(snapshot, names).map_err(io::Error::other)?.write_to(&mut selected)?;
        return Ok(Verified { upload: upload(selected)?, summary, why_inexact });
    }

    drop(snapshot);
    Ok(Verified { upload: upload(source)?, summary, why_inexact })
}

fn upload(mut source: Spool) -> io::Result<Upload> {
    let length = source.seek(SeekFrom::End(0))?;
    source.rewind()?;

    let chunks = (0..length.div_ceil(CHUNK_BYTES)).map(move |_| {
        let mut chunk = Vec::new();
        Read::take(&mut source, CHUNK_BYTES).read_to_end(&mut chunk).map(|_| Bytes::from(chunk))
    });
    Ok(Upload { chunks: Box::pin(stream::iter(chunks)), length })
}

/// Keeps the children and replica groups called `names`, each of which must be in the snapshot.
fn select<R>(snapshot: SnapshotFile<R>, names: &[String]) -> Result<SnapshotFile<R>, String> {
    let names: Vec<_> = names.iter().map(|name| exact_name(name)).collect();
    let names: BTreeSet<_> = names.iter().map(String::as_str).collect();
    let mut missing = names.clone();

    let selected = snapshot.select(|id, spec| {
        let group = spec.and_then(|spec| spec.labels.get(REPLICA_OF)).map(String::as_str);
        let matches: Vec<_> =
            group.into_iter().chain([id.as_str()]).filter(|name| names.contains(*name)).collect();
        missing.retain(|name| !matches.contains(name));
        !matches.is_empty()
    });

    missing.first().map_or(Ok(selected), |name| {
        Err(format!("the snapshot has no child or replica group {name:?}; nothing was restored"))
    })
}

async fn save(client: &Client, file: &Path, allows_inexact: bool) -> Result<(), ClientError> {
    // This command judges the file itself, because an agent of 0.8.0 sends any snapshot.
    let mut response = with_progress(open(client, "/v1/snapshot?allow_inexact=true", None)).await?;

    let is_stdout = file == Path::new("-");
    // The temporary directory may be small, or in memory.
    let path = resolve(file).ok().filter(|_| !is_stdout && !is_special(file));
    let directory =
        path.as_deref().and_then(Path::parent).map_or_else(env::temp_dir, Path::to_owned);
    let mut spool = Spool::new(&directory);

    let mut bytes = 0;
    let mut shown = Instant::now();
    while let Some(part) = next_part(client, &mut response).await? {
        spool.write_all(&part)?;
        bytes += part.len();

        if shown.elapsed() >= PROGRESS_INTERVAL {
            shown = Instant::now();
            note(format_args!("saving: {} MB", bytes / 1_000_000));
        }
    }

    let snapshot = SnapshotFile::open(&mut spool)?;
    let summary = snapshot.summary();
    let scope = snapshot.scope().map(str::to_owned);
    if let Some(reason) = snapshot.why_inexact() {
        let remedy = "nothing was written: remove that cause, or save through another member";
        check_inexact(reason, allows_inexact, remedy)?;
    }

    let previous = if is_stdout { Ok(None) } else { keep_earlier(file, &snapshot) };
    let previous = previous.map_err(|error| file_error(file, &error))?;
    let previous = previous.map(|copy| copy.display().to_string());

    drop(snapshot);
    spool.rewind()?;
    if is_stdout {
        io::copy(&mut spool, &mut io::stdout())?;
        return Ok(io::stdout().flush()?);
    }
    replace(file, &mut spool).map_err(|error| file_error(file, &error))?;
    client.show(&Saved { summary, scope, previous }, describe_save)
}

/// Reports the wait for the first part of a save. The member sends nothing until it has read the whole store.
async fn with_progress<T>(first_part: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let mut first_part = pin!(first_part);
    loop {
        if let Ok(result) = timeout(PROGRESS_INTERVAL * 5, &mut first_part).await {
            return result;
        }
        note(format_args!(
            "saving: the member has been reading for {} s",
            began.elapsed().as_secs()
        ));
    }
}

/// Waits until the agent has joined, then sends the request.
async fn open(
    client: &Client,
    path: &str,
    upload: Option<Upload>,
) -> Result<Incoming, ClientError> {
    client.agent.text("/readyz").await?;
    client.agent.open_within(TIMEOUT, path, upload).await
}

async fn next_part(client: &Client, response: &mut Incoming) -> Result<Option<Bytes>, ClientError> {
    let frame = timeout(TIMEOUT, response.frame()).await;
    let frame = frame.map_err(|_elapsed| client.agent.timeout_error(TIMEOUT))?;
    let frame = frame.transpose().map_err(|error| client.agent.broken(&error))?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// Prints the progress to stderr until the report arrives.
async fn follow_restore(
    client: &Client,
    mut response: Incoming,
    dry_run: bool,
) -> Result<RestoreReport, ClientError> {
    let advice = if dry_run {
        "nothing was changed"
    } else {
        "the restore is incomplete, so run the command again"
    };

    let mut buffer = Vec::new();
    let mut shown = None::<Instant>;
    while let Some(part) = next_part(client, &mut response).await? {
        buffer.extend_from_slice(&part);
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            match client.agent.read(buffer.drain(..=end).as_slice())? {
                Line::Report(report) => return Ok(report),
                // This error has its own remedy.
                Line::Failed { error, code } if code == "not_overwritten" => {
                    return Err(ClientError::Refused { error, code });
                }
                Line::Failed { error, code } => {
                    return Err(ClientError::Refused { error: format!("{error}; {advice}"), code });
                }
                Line::Progress { .. }
                    if dry_run || shown.is_some_and(|time| time.elapsed() < PROGRESS_INTERVAL) => {}
                Line::Progress { done, total } => {
                    shown = Some(Instant::now());
                    drop(writeln!(io::stderr(), "restoring: {done} of {total} children"));
                }
            }
        }
    }
    Err(ClientError::Ended(format!("the agent closed the connection; {advice}")))
}

/// Opens a file so that it can be read twice. Standard input and pipes are copied to a temporary file.
fn read(file: &Path) -> io::Result<Spool> {
    let mut input: Box<dyn Read> = if file == Path::new("-") {
        Box::new(io::stdin())
    } else if is_special(file) {
        Box::new(File::open(file)?)
    } else {
        return File::open(file).map(Spool::from);
    };

    let mut spool = Spool::new(&env::temp_dir());
    io::copy(&mut input, &mut spool)?;
    Ok(spool)
}

/// Returns whether `file` exists, but is not a regular file.
fn is_special(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|metadata| !metadata.is_file())
}

/// Returns the absolute path of a file that may not exist yet, following symbolic links.
fn resolve(file: &Path) -> io::Result<PathBuf> {
    fs::canonicalize(file).or_else(|_absent| std::path::absolute(file))
}

/// Copies the backup in `file` if the snapshot `new` must not replace it, and prints a warning. Returns the path of the copy.
fn keep_earlier<R>(file: &Path, new: &SnapshotFile<R>) -> io::Result<Option<PathBuf>> {
    if !fs::metadata(file).is_ok_and(|metadata| metadata.is_file() && metadata.len() > 0) {
        return Ok(None);
    }

    let mut earlier = File::open(file)?;
    let loss = match SnapshotFile::open(&mut earlier) {
        Ok(earlier) => new.loss_since(&earlier),
        // The file may be from a later release.
        Err(_) => Some("the existing file is not a snapshot that this release can read".to_owned()),
    };
    let Some(loss) = loss else { return Ok(None) };

    let copy = unused_copy_path(file)?;
    earlier.rewind()?;
    replace(&copy, &mut earlier)?;

    let shown = printable(&copy.display().to_string());
    let loss = printable(&loss);
    drop(writeln!(io::stderr(), "pogo: warning: {loss}, so the earlier backup is kept as {shown}"));
    Ok(Some(copy))
}

/// Returns the first of `FILE.previous`, `FILE.previous.2` and so on that does not exist.
fn unused_copy_path(file: &Path) -> io::Result<PathBuf> {
    let with_suffix = |suffix: &str| {
        let mut name = file.as_os_str().to_owned();
        name.push(suffix);
        PathBuf::from(name)
    };

    let mut copy = with_suffix(".previous");
    let mut number = 1_u64;
    while copy.try_exists()? {
        number += 1;
        copy = with_suffix(&format!(".previous.{number}"));
    }
    Ok(copy)
}

/// Replaces a file atomically, so that a failure keeps the previous backup. Only its owner can read
/// the new file.
fn replace(file: &Path, content: &mut impl Read) -> io::Result<()> {
    if is_special(file) {
        // A rename would replace a pipe or device instead of writing to it.
        return io::copy(content, &mut File::create(file)?).map(drop);
    }

    let file = resolve(file)?;
    let directory = file.parent().unwrap_or(&file);
    let mut new = tempfile::NamedTempFile::new_in(directory)?;
    io::copy(content, &mut new)?;
    new.as_file().sync_all()?;

    new.persist(&file)?;
    // The rename is durable only after an fsync of the directory.
    #[cfg(unix)]
    File::open(directory)?.sync_all()?;
    Ok(())
}

fn file_error(file: &Path, error: &impl ToString) -> ClientError {
    ClientError::File { path: file.to_owned(), reason: error.to_string() }
}

fn describe_save(Saved { summary, scope, .. }: &Saved) -> String {
    let SnapshotSummary { children, with_state, missing_state, ended, running, cordons, .. } =
        *summary;
    let noun = if children == 1 { "child" } else { "children" };
    let exactness = if summary.exact { "exact" } else { "not exact" };
    let scope = scope.as_ref().map_or_default(|scope| format!(", and has the scope {scope:?}"));
    let saved = format!(
        "saved: {children} {noun} ({with_state} with state), plus {ended} stopped or finished; cordoned members: {cordons}\n\
         the snapshot is {exactness}{scope}\n"
    );

    if missing_state > 0 {
        return format!(
            "{saved}{missing_state} with a missing checkpoint, which this file cannot restore; see `pogo status`\n"
        );
    }
    if running == 0 {
        return saved;
    }
    format!(
        "{saved}{running} still running: the file has their checkpoints, but no state that they hand over later\n"
    )
}
