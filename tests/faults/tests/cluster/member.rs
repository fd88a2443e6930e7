//! A member process, and the threads that serve its pipes.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, ExitStatus},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
        mpsc::{self, Sender},
    },
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;
use serde_json::Value;

use crate::control::{Input, Output, Response, now};

/// A member process, which is killed on drop.
pub(crate) struct Member {
    pub(crate) started: Duration,
    process: Child,
    /// A queue, because the pipe of a frozen member fills up.
    input: Sender<String>,
    status: Arc<Status>,
}

#[derive(Default)]
struct Status {
    is_serving: AtomicBool,
    is_ready: AtomicBool,
    pending: AtomicUsize,
}

impl Member {
    pub(super) fn new(mut process: Child, responses: Sender<Response<Value>>) -> Self {
        let mut stdin = process.stdin.take().expect("piped stdio");
        let stdout = BufReader::new(process.stdout.take().expect("piped stdio"));
        let (input, lines) = mpsc::channel::<String>();
        thread::spawn(move || lines.iter().try_for_each(|line| stdin.write_all(line.as_bytes())));

        let member = Self { started: now(), process, input, status: Arc::default() };
        let status = Arc::clone(&member.status);
        thread::spawn(move || {
            // A kill can truncate the last line.
            for output in stdout.lines().map_while(|it| serde_json::from_str(&it.ok()?).ok()) {
                match output {
                    Output::Started => status.is_serving.store(true, SeqCst),
                    Output::Ready => status.is_ready.store(true, SeqCst),
                    Output::Response(response) => {
                        drop(responses.send(response));
                        status.pending.fetch_sub(1, SeqCst);
                    }
                }
            }
            status.is_serving.store(false, SeqCst);
        });
        member
    }

    /// Returns whether the member accepts requests. It may be frozen, or may not have joined yet.
    pub(crate) fn is_serving(&self) -> bool {
        self.status.is_serving.load(SeqCst)
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.is_serving() && self.status.is_ready.load(SeqCst)
    }

    /// Makes workloads avoid this member, as a load balancer does before a planned stop.
    pub(crate) fn stop_serving(&self) {
        self.status.is_serving.store(false, SeqCst);
    }

    /// Returns the number of requests without a response.
    pub(crate) fn pending(&self) -> usize {
        self.status.pending.load(SeqCst)
    }

    /// Sends a request without blocking. If the process exits first, there is no response.
    pub(crate) fn send(&self, id: usize, request: impl Serialize) {
        self.status.pending.fetch_add(1, SeqCst);
        drop(self.input.send(serde_json::to_string(&Input { id, request }).unwrap() + "\n"));
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        assert_eq!(self.exit_status(), None, "the member has exited by itself");
        kill_process(Pid::from_child(&self.process), signal).expect("failed to send signal");
    }

    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.try_wait().expect("failed to wait for the member")
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
