//! Counts each turn once its outcome is final, so that a write that the store refuses is not a success.

use std::{mem, time::Duration};

use pogo_runtime::{
    ReplyTo,
    internal::entity_metrics::{HandlerIndex, RunMeter, TurnOutcome, TurnTime},
};
use tokio::time::Instant;

use crate::{Cause, Response, error::Failure};

/// Times one turn. Its clock is virtual in a simulated cluster.
#[derive(Clone, Copy)]
pub(crate) struct Stopwatch {
    handler: HandlerIndex,
    began: Instant,
}

/// A turn that has ended.
#[derive(Clone, Copy)]
pub(crate) struct Timed {
    time: TurnTime,
    ended: Instant,
}

impl Stopwatch {
    pub(crate) fn start(handler: HandlerIndex) -> Self {
        Self { handler, began: Instant::now() }
    }

    pub(crate) fn stop(self) -> Timed {
        let ended = Instant::now();
        let took = ended.saturating_duration_since(self.began);
        Timed { time: TurnTime { handler: self.handler, took }, ended }
    }
}

pub(crate) struct Meter {
    pub(crate) run: RunMeter,
    /// The messages, results and alarms that no write covers yet. A request waits with its response instead.
    drafted: Vec<(TurnTime, TurnOutcome)>,
    /// Those that the write in flight covers.
    in_flight: Vec<(TurnTime, TurnOutcome)>,
}

impl Meter {
    pub(crate) const fn new(run: RunMeter) -> Self {
        Self { run, drafted: Vec::new(), in_flight: Vec::new() }
    }

    /// Counts a response, and sends it.
    pub(crate) fn release(
        &mut self,
        to: ReplyTo<Response>,
        response: Response,
        turn: Option<Timed>,
    ) {
        if let Some((turn, outcome)) = turn.zip(of_response(&response)) {
            self.run.record(turn.ended, [(turn.time, outcome)]);
        }
        to.send(response);
    }

    /// Counts the responses that are about to be sent together.
    pub(crate) fn count_responses<'a>(
        &mut self,
        responses: impl Iterator<Item = (&'a Response, Option<Timed>)>,
    ) {
        let turns =
            responses.filter_map(|(response, turn)| Some((turn?.time, of_response(response)?)));
        self.run.record(Instant::now(), turns);
    }

    /// Counts a message, result or alarm. Unless it has failed, that waits for the write of the draft.
    pub(crate) fn conclude(&mut self, turn: Timed, result: Result<TurnOutcome, &Failure>) {
        match result {
            Ok(outcome) => self.drafted.push((turn.time, outcome)),
            Err(failure) => self.run.record(turn.ended, [(turn.time, of_cause(failure.cause))]),
        }
    }

    /// Counts an attempt of an effect. It runs beside the handlers, so it occupies its entity for no time.
    pub(crate) fn count_effect(&mut self, handler: HandlerIndex, failure: Option<&Failure>) {
        let outcome = failure.map_or(TurnOutcome::Ok, |failure| of_cause(failure.cause));
        self.run.record(Instant::now(), [(TurnTime { handler, took: Duration::ZERO }, outcome)]);
    }

    pub(crate) fn begin_write(&mut self) {
        self.in_flight = mem::take(&mut self.drafted);
    }

    pub(crate) fn end_write(&mut self, state_bytes: usize) {
        self.run.record_state(state_bytes);
        if !self.in_flight.is_empty() {
            self.run.record(Instant::now(), mem::take(&mut self.in_flight));
        }
    }

    /// Counts the turns of a failed write, and the later ones that have built on it.
    pub(crate) fn discard_draft(&mut self, cause: Cause, may_have_applied: bool) {
        let discarded = of_cause(cause);
        let written = if may_have_applied { TurnOutcome::Unknown } else { discarded };
        let written = self.in_flight.drain(..).map(|(time, _)| (time, written));
        let later = self.drafted.drain(..).map(|(time, _)| (time, discarded));
        self.run.record(Instant::now(), written.chain(later));
    }
}

/// Returns `None` for a step of a protocol, which is not the outcome of a request.
const fn of_response(response: &Response) -> Option<TurnOutcome> {
    Some(match response {
        Response::Ok(_) | Response::Missing | Response::ReplyLost => TurnOutcome::Ok,
        Response::Rejected(_) => TurnOutcome::Rejected,
        Response::NotApplied(failure) | Response::Cancelled(failure) => of_cause(failure.cause),
        Response::Unknown(_) => TurnOutcome::Unknown,
        Response::KeyUsed => TurnOutcome::Invalid,
        Response::Resend(_)
        | Response::Expired(_)
        | Response::Receipt(_)
        | Response::Version(_) => return None,
    })
}

const fn of_cause(cause: Cause) -> TurnOutcome {
    match cause {
        Cause::Other | Cause::Cancelled | Cause::Crashed => TurnOutcome::Failed,
        Cause::Unavailable | Cause::Interrupted | Cause::Busy | Cause::Paused => {
            TurnOutcome::Unavailable
        }
        Cause::StoreRefused => TurnOutcome::StoreRefused,
        Cause::Panicked => TurnOutcome::Panicked,
        Cause::UnknownHandler => TurnOutcome::UnknownHandler,
        Cause::InvalidRequest | Cause::InvalidValue | Cause::UnknownField => TurnOutcome::Invalid,
        Cause::TooLarge => TurnOutcome::TooLarge,
        Cause::KeysFull => TurnOutcome::KeysFull,
        Cause::OutboxFull => TurnOutcome::OutboxFull,
        Cause::CheckpointFull => TurnOutcome::CheckpointFull,
        Cause::TimedOut => TurnOutcome::TimedOut,
    }
}
