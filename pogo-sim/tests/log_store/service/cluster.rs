//! Steps the network and the processes in turn, and restarts the processes that have ended.

use std::{
    sync::{Arc, atomic::AtomicI64},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use pogo_core::time::Timestamp;
use tokio::runtime::Runtime;

use super::{Member, plan::Plan, process::Process, program::Service};
use crate::{
    faults::MEMBERS,
    store::{Backend, Server, TTL},
    virtual_time::{new_run, pass, trace},
};

/// The length of a slice if a process has just sent data.
const BUSY_SLICE: Duration = Duration::from_millis(4);
/// The length of any other slice. A process lags behind the server by at most this time, a twentieth of the lease's margin.
const IDLE_SLICE: Duration = Duration::from_millis(25);

/// Runs one process after another under the same name.
#[derive(Default)]
pub(super) struct Host {
    pub(super) process: Option<Process>,
    /// Until this time, the process is frozen or the next one does not start.
    pub(super) resumes_at: Timestamp,
    pub(super) clock_error: Arc<AtomicI64>,
}

pub(super) struct Cluster {
    pub(super) hosts: [Host; MEMBERS.len()],
    pub(super) service: Arc<Service>,
    pub(super) server: Server,
    /// Runs the server and the network. Its clock has the true time.
    pub(super) network: Runtime,
    pub(super) backend: Arc<Backend>,
}

impl Cluster {
    pub(super) fn new(plan: Plan) -> Self {
        let network = new_run();
        let backend = Backend::new(plan.seed);
        let server = network.block_on(async { backend.server() });

        let service = Arc::new(Service::new(plan, server.clone()));
        Self { hosts: Default::default(), service, server, network, backend }
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    /// Returns whether the condition has become true within the limit.
    pub(super) fn run_until(&mut self, limit: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let deadline = self.server.now() + limit;
        while !condition(self) {
            if self.step() >= deadline {
                return condition(self);
            }
        }
        true
    }

    /// Runs a request in the process of a member. Fails if that is not serving, or if the request does not return.
    pub(super) fn request<T: Send + 'static>(
        &mut self,
        index: usize,
        request: impl FnOnce(Arc<Service>, Member) -> BoxFuture<'static, T>,
    ) -> Result<T, String> {
        let member = self.member(index).ok_or("P6: a member is still joining or leaving")?;
        let runtime = &self.hosts[index].process.as_ref().unwrap().runtime;
        let task = runtime.spawn(request(Arc::clone(&self.service), member));

        self.run_until(TTL * 7, |_| task.is_finished());
        Ok(task.now_or_never().ok_or("P6: a request does not return")?.unwrap())
    }

    /// Returns the handle of a member that has joined and is not leaving.
    pub(super) fn member(&self, index: usize) -> Option<Member> {
        let machine = &self.hosts[index].process.as_ref()?.machine;
        machine.member.get().filter(|_| !machine.sigterm.initialized()).cloned()
    }

    /// Ends all tasks of a process at once.
    pub(super) fn kill(&mut self, index: usize) {
        trace(format_args!("the process of {} ends", MEMBERS[index]));
        self.backend.close_streams(MEMBERS[index]);
        self.hosts[index].process = None;
        self.hosts[index].resumes_at = self.server.now() + self.server.up_to(TTL * 3 / 2);
    }

    /// Runs one slice, and returns its end. The server goes first, so that it receives no request before the time of its sending.
    fn step(&mut self) -> Timestamp {
        let from = self.server.now();
        let is_busy = self.network.metrics().global_queue_depth() > 0;
        let slice = if is_busy { BUSY_SLICE } else { IDLE_SLICE };
        let until = from + slice;

        for (host, name) in self.hosts.iter_mut().zip(MEMBERS) {
            if host.process.is_none() && host.resumes_at <= from {
                let main = |machine, thaws| {
                    Arc::clone(&self.service).main(
                        self.backend.for_another_process(),
                        machine,
                        thaws,
                    )
                };
                let clock_error = Arc::clone(&host.clock_error);
                host.process = Some(Process::boot(name, &self.server, clock_error, main));
            }
        }

        self.network.block_on(async { pass(slice).await });

        for index in 0..MEMBERS.len() {
            let host = &mut self.hosts[index];
            let Some(process) = host.process.as_mut().filter(|_| host.resumes_at <= from) else {
                continue;
            };

            process.step(from, until);
            if process.main.is_finished() {
                (&mut process.main).now_or_never().unwrap().unwrap();
                self.kill(index);
            }
        }
        until
    }
}
