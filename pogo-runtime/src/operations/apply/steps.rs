//! Applies a list in order: read, plan, store the manifest, write the specs, prune (R33).

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::join_all;
use pogo_core::{
    id::{ChildId, SetName},
    node::{
        Declaration, ListId, ListRequest, Reply, Request, RequestError, Started, Terminated,
        features::sets::{
            Action, Manifest,
            amendment::Verdict,
            plan::{Removal, Step, set_key, spec_key},
        },
    },
    record::{Key, Stamp},
    spec::ChildSpec,
};

use super::{ApplyError, ApplyOptions, ApplyReport, Caller, amendment::yield_if_failing};
use crate::{
    error::Stopped,
    handle::access::{Access, AccessError, unavailable},
};

/// The number of children per node request. The driver does other work between requests.
const CHUNK_SIZE: usize = 1_000;
/// The number of records per read. Each may have 64 KiB of arguments.
const READ_SIZE: usize = 250;
/// How often the manifest is read and written if other callers keep replacing it.
const MANIFEST_ATTEMPTS: usize = 32;

/// One call of [`apply`](crate::Supervisor::apply).
struct Apply<'a> {
    member: Access,
    caller: Caller,
    options: &'a ApplyOptions,
    list: Arc<Declaration>,
    listed: Arc<BTreeSet<ChildId>>,
    manifest: Option<Manifest>,
    /// Whether the list takes effect because all members have come to agree on it.
    is_agreed: bool,
    report: ApplyReport,
}

pub(super) async fn run(
    member: Access,
    caller: Caller,
    specs: Vec<ChildSpec>,
    options: &ApplyOptions,
) -> Result<ApplyReport, ApplyError> {
    let list = Declaration { set: options.set.clone(), revision: options.revision, is_copy: false };
    let mut apply = Apply {
        member,
        caller,
        options,
        list: Arc::new(list),
        listed: Arc::new(specs.iter().map(|spec| &spec.id).chain(&options.keep).cloned().collect()),
        manifest: options.revision.map(|revision| Manifest::new(revision, &specs, &options.keep)),
        is_agreed: caller == Caller::Declaration,
        report: ApplyReport::default(),
    };
    let mut steps = apply.plan(specs).await?;

    let replaces = steps.iter().any(|step| matches!(step.action, Ok(Action::Replace)));
    if replaces && caller == Caller::Application && yield_if_failing(&apply.member, options).await?
    {
        let specs = steps.into_iter().map(|step| Arc::unwrap_or_clone(step.spec)).collect();
        steps = apply.plan(specs).await?;
    }

    // Members act on a manifest that prunes, so it must wait for the specs if that would stop a child.
    let is_valid = steps.iter().all(|step| step.action.is_ok());
    let prunes = options.prune && is_valid && apply.removals().await?.is_empty();
    if !apply.store_manifest(prunes).await? {
        return Ok(apply.report);
    }

    apply.register().await;
    apply.watch(&steps).await;
    apply.write(steps).await;

    if apply.report.failed.is_empty() && apply.store_manifest(options.prune).await? && options.prune
    {
        apply.prune().await?;
    }
    Ok(apply.report)
}

/// Converts the error of a direct backend request.
fn backend_error(error: AccessError) -> ApplyError {
    match error {
        AccessError::Backend(error) => ApplyError::Backend(error),
        AccessError::Stopped(stopped) => stopped.into(),
    }
}

impl Apply<'_> {
    /// Compares the specs with the cluster, and validates those that differ.
    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "a path is not generic over the lifetime"
    )]
    async fn plan(&self, specs: Vec<ChildSpec>) -> Result<Vec<Step>, ApplyError> {
        let member = &self.member;
        let connected = member.retrying(|| async {
            let is_central = member.read(|node| node.has_central_store()).await?;
            Ok(is_central.ok_or_else(|| unavailable("this member is disconnected or joining"))?)
        });
        if connected.await.map_err(backend_error)? {
            // The store is authoritative, and the local copy may lag.
            for keys in self.keys_to_read(&specs).await?.chunks(READ_SIZE) {
                self.refresh(keys.to_vec()).await?;
            }
        }

        let list = Arc::clone(&self.list);
        let mut steps = member.read(move |node| node.plan_list(specs, &list)).await?;

        for step in &mut steps {
            if matches!(step.action, Ok(Action::Create | Action::Replace))
                && let Err(error) = member.handle().check(&step.spec)
            {
                step.action = Err(error);
            }
        }
        Ok(steps)
    }

    /// Returns the records whose local copies must be current before the list is planned.
    ///
    /// A poller compares its list again at every poll, so it needs only those that it is about to write.
    async fn keys_to_read(&self, specs: &[ChildSpec]) -> Result<Vec<Key>, Stopped> {
        if !matches!(self.caller, Caller::Poller | Caller::Extension) {
            return Ok(specs.iter().map(|spec| spec_key(&spec.id)).collect());
        }

        let specs = specs.to_vec();
        let list = Arc::clone(&self.list);
        let steps = self.member.read(move |node| node.plan_list(specs, &list)).await?;

        let changed = steps.iter().filter(|step| !matches!(step.action, Ok(Action::Keep)));
        Ok(changed.map(|step| spec_key(&step.spec.id)).collect())
    }

    /// Reads records from the backend into the node. Returns the stamps of those that exist.
    async fn refresh(&self, keys: Vec<Key>) -> Result<Vec<Stamp>, ApplyError> {
        let read = self.member.retrying(|| self.member.get_records(keys.clone()));
        let records = read.await.map_err(backend_error)?;

        let found: Vec<_> = keys
            .into_iter()
            .zip(records)
            .filter_map(|(key, record)| Some((key, record?)))
            .collect();
        let stamps = found.iter().map(|(_, record)| record.stamp).collect();

        let reply = self.request(ListRequest::Merge(found)).await;
        if matches!(reply, Some(Reply::Member(Ok(())))) { Ok(stamps) } else { Err(Stopped.into()) }
    }

    async fn request(&self, request: ListRequest) -> Option<Reply> {
        self.member.request(Request::List(request)).await.ok()
    }

    /// Stores the list's manifest, if it has one. Returns `false` if the set has a newer revision, or if the list must wait.
    async fn store_manifest(&mut self, prunes: bool) -> Result<bool, ApplyError> {
        let Some(set) = &self.options.set else { return Ok(true) };
        if self.caller == Caller::Extension {
            return self.is_newest_known(set).await;
        }

        let conflict = |current| Err(ApplyError::RevisionConflict { set: set.clone(), current });

        for _ in 0..MANIFEST_ATTEMPTS {
            let stamp = self.refresh(vec![set_key(set)]).await?.pop();
            let name = set.clone();
            let stored = self.member.read(move |node| node.manifest(&name)).await?;
            let Some(ours) = &self.manifest else {
                return stored.map_or(Ok(true), |stored| conflict(stored.revision));
            };

            match stored {
                Some(newer) if newer.revision > ours.revision => {
                    self.report.superseded_by = Some(newer.revision);
                    // These include the specs that the node skipped.
                    self.report.unchanged.clear();
                    return Ok(false);
                }
                Some(same) if same.is_same_list(ours) && (same.prunes || !prunes) => {
                    return Ok(true);
                }
                Some(other) if other.revision == ours.revision && other.prunes => {
                    match self.propose(set, ours.id()).await? {
                        Verdict::Refuse => return conflict(other.revision),
                        Verdict::Wait(members) => {
                            self.report.waits_for = members;
                            return Ok(false);
                        }
                        Verdict::Apply => self.is_agreed = true,
                    }
                }
                _ if self.options.dry_run => return Ok(true),
                Some(_) | None => {}
            }

            let mut next = ours.clone();
            next.prunes = prunes;
            let puts = [next.to_put(set, stamp)];
            let lost = self.member.retrying(|| self.member.put_records(&puts)).await;
            if lost.map_err(backend_error)?.is_empty() {
                return Ok(true);
            }
        }

        Err(ApplyError::Backend(unavailable("other callers keep changing the set")))
    }

    /// Returns whether the local copy has no newer manifest. If it lags, the other members repair the list's writes (R34).
    async fn is_newest_known(&mut self, set: &SetName) -> Result<bool, ApplyError> {
        let name = set.clone();
        let known = self.member.read(move |node| Some(node.manifest(&name)?.revision)).await?;

        self.report.superseded_by = known.filter(|_| known > self.options.revision);
        Ok(self.report.superseded_by.is_none())
    }

    /// Publishes that this process applies the set, so that no other list replaces this one without its agreement.
    async fn register(&self) {
        if let Some((set, manifest)) = self.options.set.as_ref().zip(self.manifest.as_ref())
            && matches!(self.caller, Caller::Application | Caller::Operator)
            && !self.options.dry_run
        {
            // Only a leaving member refuses this, and it refuses the specs too.
            self.request(ListRequest::Applied(set.clone(), manifest.id())).await;
        }
    }

    /// Lets the node notice if the new arguments of an agreed list break their children (R31).
    async fn watch(&self, steps: &[Step]) {
        let Some(set) = self.options.set.as_ref().filter(|_| self.is_agreed) else { return };

        let has_new_args =
            |step: &&Step| step.previous.as_ref().is_some_and(|old| old.args != step.spec.args);
        let changed: Vec<_> =
            steps.iter().filter(has_new_args).map(|step| Arc::clone(&step.spec)).collect();
        if !changed.is_empty() {
            self.request(ListRequest::Watch(set.clone(), changed)).await;
        }
    }

    /// Proposes a list that differs from the stored list of its revision.
    async fn propose(&self, set: &SetName, list: ListId) -> Result<Verdict, Stopped> {
        if self.caller != Caller::Application {
            return Ok(Verdict::Refuse);
        }

        let reply = self.request(ListRequest::Propose(set.clone(), list)).await;
        let Some(Reply::Member(Ok(()))) = reply else { return Err(Stopped) };

        let set = set.clone();
        self.member.read(move |node| node.verdict(&set, list)).await
    }

    /// Writes the valid specs. Unchanged ones are sent too, so that the node confirms them (R3).
    async fn write(&mut self, mut steps: Vec<Step>) {
        if !self.options.dry_run {
            let mut valid: Vec<_> = steps.iter_mut().filter(|step| step.action.is_ok()).collect();
            let mut chunks = Vec::new();
            for chunk in valid.chunks_mut(CHUNK_SIZE) {
                chunks.push(self.write_chunk(chunk));
            }
            join_all(chunks).await;
        }

        for Step { spec, action, previous, set, is_finished } in steps {
            let id = spec.id.clone();
            self.report.sets.extend(set.map(|set| (id.clone(), set)));
            if is_finished && action.is_ok() {
                self.report.finished.push(id.clone());
            }

            match action {
                Ok(Action::Create) => self.report.created.push(id),
                Ok(Action::Replace) => {
                    self.report.changed.push(id);
                    self.report.previous.extend(previous);
                }
                Ok(Action::Adopt | Action::Keep) => self.report.unchanged.push(id),
                Err(error) => self.report.failed.push((id, error)),
            }
        }
    }

    /// Writes specs, and corrects each planned action that did not happen.
    async fn write_chunk(&self, steps: &mut [&mut Step]) {
        let specs = steps.iter().map(|step| Arc::clone(&step.spec)).collect();
        let reply = self.request(ListRequest::Declare(Arc::clone(&self.list), specs)).await;
        let results = if let Some(Reply::Started(results)) = reply {
            results
        } else {
            vec![Err(RequestError::Stopping.into()); steps.len()]
        };

        for (step, result) in steps.iter_mut().zip(results) {
            if !matches!(result, Ok(Started::Accepted)) {
                step.action = result.map(|_| Action::Keep);
            }
        }
    }

    async fn removals(&self) -> Result<Vec<Removal>, Stopped> {
        let listed = Arc::clone(&self.listed);
        let list = Arc::clone(&self.list);
        self.member.read(move |node| node.plan_removals(&listed, &list)).await
    }

    async fn prune(&mut self) -> Result<(), Stopped> {
        let removals = self.removals().await?;
        let mut chunks = Vec::new();
        for chunk in removals.chunks(CHUNK_SIZE) {
            chunks.push(self.prune_chunk(chunk));
        }

        let results = join_all(chunks).await.into_iter().flatten();
        for (Removal { id, is_finished }, result) in removals.into_iter().zip(results) {
            match result {
                Ok(Terminated::Accepted) if !is_finished => self.report.stopped.push(id),
                Ok(_) => {}
                Err(error) => self.report.failed.push((id, error.into())),
            }
        }
        Ok(())
    }

    async fn prune_chunk(&self, removals: &[Removal]) -> Vec<Result<Terminated, RequestError>> {
        if self.options.dry_run {
            return vec![Ok(Terminated::Accepted); removals.len()];
        }

        let ids = removals.iter().map(|removal| removal.id.clone()).collect();
        let reply = self.request(ListRequest::Prune(Arc::clone(&self.list), ids)).await;
        let Some(Reply::TerminatedMany(results)) = reply else {
            return vec![Err(RequestError::Stopping); removals.len()];
        };
        results
    }
}
