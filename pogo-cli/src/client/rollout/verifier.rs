//! Applies the health checks of a deploy to `pogo restart`, `resume` and `replace`.

use pogo::{ChildId, ChildSpec, Restart};

use super::{
    cluster::{Children, Cluster},
    conflicts::Conflicts,
    failed_moves::home_of,
    pacer::{Pacer, Turn},
    watch::{FailedChild, Outcome, Role, Times, Watch, default_healthy_for},
};
use crate::client::{
    api::Client,
    options::{WAIT_HEALTHY_FOR, WaitOptions},
    outcome::{ClientError, is_absent},
    queries::read_spec,
};

/// Waits until changed children are healthy. Those of earlier batches must stay healthy.
pub(crate) struct Verifier<'a> {
    cluster: Cluster<'a>,
    options: WaitOptions,
    watch: Watch,
    pacer: Option<Pacer>,
    /// The children before the current batch was changed.
    before: Children,
}

impl<'a> Verifier<'a> {
    /// Prepares to change `ids`. Returns `None` if the command does not wait.
    pub(crate) async fn new(
        client: &'a Client,
        options: WaitOptions,
        ids: &[String],
    ) -> Result<Option<Self>, ClientError> {
        let Some(timeout) = options.timeout() else { return Ok(None) };

        let cluster = Cluster::connect(client, None).await?;
        let healthy_for = match options.healthy_for {
            Some(time) => time,
            None if options.rolling.is_none() => WAIT_HEALTHY_FOR,
            None => {
                let mut specs = Vec::new();
                for id in ids {
                    specs.extend(spec_of(client, id).await?);
                }
                default_healthy_for(specs.iter())
            }
        };
        let times = Times { timeout, healthy_for };

        let mut pacer = options.rolling.map(|size| Pacer::new(size, times));
        if let Some(pacer) = &mut pacer {
            let children = cluster.children().await?.into_values();
            pacer.homes =
                children.filter_map(|child| Some((child.id.clone(), home_of(&child)?))).collect();
        }

        Ok(Some(Self {
            cluster,
            options,
            watch: Watch::new(times),
            pacer,
            before: Children::new(),
        }))
    }

    /// Removes the next batch from `remaining`, beginning with the children that are down. A paused
    /// child is not expected to run, unless the command `resumes` it.
    pub(crate) async fn next_batch(
        &mut self,
        remaining: &mut Vec<String>,
        resumes: bool,
    ) -> Result<Vec<String>, ClientError> {
        let Some(pacer) = &mut self.pacer else {
            if !resumes {
                self.before = self.cluster.children().await?;
            }
            return Ok(std::mem::take(remaining));
        };

        let mut ids = remaining.iter().map(|id| id.parse()).collect::<Result<Vec<ChildId>, _>>()?;
        match pacer.next(&self.cluster, &mut Conflicts::default(), &mut ids).await? {
            Turn::Batch(batch, before) => {
                self.before = before;
                *remaining = ids.into_iter().map(String::from).collect();
                Ok(batch.into_iter().map(String::from).collect())
            }
            Turn::Blocked(waiting) => {
                let reason: String =
                    FailedChild::blocked(&waiting).iter().flat_map(FailedChild::lines).collect();
                Err(ClientError::TooLate(format!(
                    "{reason}; {} children were not restarted",
                    ids.len()
                )))
            }
            Turn::Superseded(_) => Ok(Vec::new()),
        }
    }

    /// Waits until `ids` have stayed healthy. The error for a failed child includes its last output.
    pub(crate) async fn until_healthy(
        &mut self,
        ids: impl IntoIterator<Item = &str>,
    ) -> Result<(), ClientError> {
        let awaits_jobs = self.options.healthy_for.is_none() && self.options.rolling.is_none();
        for id in ids {
            // The agent normalizes the id.
            let (id, role) = match spec_of(self.cluster.client, id).await? {
                Some(spec) if awaits_jobs && spec.restart == Restart::Temporary => {
                    (spec.id, Role::Job)
                }
                Some(spec) => (spec.id.clone(), Role::of(&spec)),
                None => (id.parse()?, Role::Either),
            };
            self.watch.add(&id, role, &self.before);
        }

        match self.watch.until_healthy(&self.cluster, &mut Conflicts::default()).await? {
            Outcome::Failed(child) => Err(ClientError::Ended(child.lines().join("\n"))),
            Outcome::Healthy | Outcome::Superseded(_) => Ok(()),
        }
    }
}

/// Returns `None` for a child that is unknown or has ended.
async fn spec_of(client: &Client, id: &str) -> Result<Option<ChildSpec>, ClientError> {
    match read_spec(client, id).await {
        Err(error) if is_absent(&error) => Ok(None),
        result => result.map(Some),
    }
}
