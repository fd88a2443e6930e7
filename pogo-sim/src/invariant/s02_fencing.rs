//! S2: a child's fencing tokens only increase, even across backend faults, and each token belongs
//! to one process.
//!
//! This module also models a resource that rejects any token below the highest it has seen.
//! Instances write to it at random times, and writes may be delayed. An instance that was not
//! paused or blocked never has a stale token.
//!
//! In steady state, each strict instance holds the claim that issued its token. Without the claim,
//! another member could start the child at any time (R25).

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{BootId, ChildId, FencingToken},
    spec::Exclusivity,
    time::Timestamp,
};

use super::{Allowance, Counted, Law, Ledger, Violation};
use crate::{
    observed_state::Picture,
    steady_state::Rest,
    trace_event::{Fact, Started},
};

/// The fencing tokens of one child.
#[derive(Debug)]
struct Tokens {
    granted: FencingToken,
    to: BootId,
    /// The highest token that the resource has seen.
    written: Option<FencingToken>,
}

#[derive(Debug)]
pub(super) struct Fencing {
    ledger: Ledger,
    kill: Duration,
    tokens: BTreeMap<ChildId, Tokens>,
}

impl Fencing {
    /// Creates the invariant. A resumed process has `kill` to stop its instances.
    pub(super) fn new(kill: Duration) -> Self {
        Self { ledger: Ledger::default(), kill, tokens: BTreeMap::new() }
    }

    fn on_start(&mut self, started: &Started) -> Result<(), Violation> {
        self.ledger.count();
        let Started { child, host, boot, .. } = started;
        let Some(token) = started.token else {
            return self.broken(
                Some(child),
                format_args!("{host} started a strict child without a token"),
            );
        };
        let fresh = Tokens { granted: token, to: *boot, written: None };
        let last = self.tokens.entry(child.clone()).or_insert(fresh);
        let before = last.granted;
        let to = last.to;
        last.granted = before.max(token);
        last.to = *boot;
        if token < before || (token == before && to != *boot) {
            return self.broken(
                Some(child),
                format_args!("{host} has token {token}, but {to:?} already had {before}"),
            );
        }
        Ok(())
    }
}

impl Counted for Fencing {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Fencing {
    fn name(&self) -> &'static str {
        "S2 fencing"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        match fact {
            Fact::Started(started) if started.exclusivity == Exclusivity::Strict => {
                return self.on_start(started);
            }
            Fact::Writes { host, child, run } => {
                let mut all = picture.of(child).iter();
                let Some(writer) = all.find(|one| one.host == *host && one.run == *run) else {
                    return self.broken(
                        Some(child),
                        format_args!("{host} wrote after the instance exited"),
                    );
                };
                let seen = self.tokens.get(child).and_then(|tokens| tokens.written);
                let allowances = Allowance::BlockedInstance.when(writer.is_blocked())
                    | Allowance::StalledProcess.when(picture.is_excused(writer, now, self.kill));
                if !self.ledger.accepts(writer.token >= seen, allowances) {
                    let mine = writer.token;
                    let what = format_args!("{host} wrote with token {mine:?}, below {seen:?}");
                    return self.broken(Some(child), what);
                }
            }
            Fact::Wrote { child, token } => {
                if let Some(tokens) = self.tokens.get_mut(child) {
                    tokens.written = tokens.written.max(Some(*token));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn at_rest(&mut self, _now: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        let Some(claims) = &rest.claims else { return Ok(()) };
        let all =
            rest.picture.instances.iter().flat_map(|(id, all)| all.iter().map(move |it| (id, it)));
        for (child, one) in all.filter(|(_, one)| one.exclusivity == Exclusivity::Strict) {
            let held = claims.get(child);
            let has_claim =
                held.is_some_and(|(boot, token)| *boot == one.boot && Some(*token) == one.token);
            if !self.ledger.accepts(has_claim, Allowance::BlockedInstance.when(one.is_blocked())) {
                let what = format_args!(
                    "{} uses token {:?}, but the store has the claim {held:?}",
                    one.host, one.token
                );
                return self.broken(Some(child), what);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::id::RunId;

    use super::{super::fixture::*, *};

    fn world() -> World<Fencing> {
        World::of(Fencing::new(Duration::from_secs(1)), &["a", "b"])
    }

    fn granted(host: &str, run: u64, token: Option<u64>) -> Fact {
        let mut started = World::<Fencing>::start_of(host, run);
        started.exclusivity = Exclusivity::Strict;
        started.token = token.map(FencingToken::new);
        Fact::Started(started)
    }

    fn writes(host: &str) -> Fact {
        Fact::Writes { host: name(host), child: child(), run: RunId::new(1) }
    }

    #[test]
    fn non_increasing_token_is_a_violation() {
        let mut world = world();
        world.see(&granted("a", 1, Some(5))).unwrap();
        world.exits("a", 1).unwrap();
        world.see(&granted("a", 2, Some(5))).unwrap();
        world.exits("a", 2).unwrap();
        assert!(
            world.see(&granted("b", 1, Some(5))).is_err(),
            "the token belongs to another member"
        );
        world.see(&granted("b", 1, Some(6))).unwrap();
        world.exits("b", 1).unwrap();
        assert!(world.see(&granted("a", 3, Some(5))).is_err());
    }

    #[test]
    fn instance_in_steady_state_without_its_claim_is_a_violation() {
        let mut world = world();
        world.see(&granted("a", 1, Some(5))).unwrap();
        world.rests().unwrap();
        let held = |host, token| Some([(child(), (boot(host), FencingToken::new(token)))].into());
        for (claims, is_held) in [
            (held("a", 5), true),
            (held("a", 6), false),
            (held("b", 5), false),
            (Some(BTreeMap::new()), false),
        ] {
            world.claims = claims;
            assert_eq!(world.rests().is_ok(), is_held);
        }
    }

    #[test]
    fn strict_start_without_a_token_is_a_violation() {
        assert!(world().see(&granted("a", 1, None)).is_err());
    }

    #[test]
    fn write_with_a_stale_token_is_allowed_only_after_a_pause() {
        let mut world = world();
        world.see(&granted("a", 1, Some(5))).unwrap();
        world.see(&writes("a")).unwrap();
        world.see(&Fact::Paused { host: name("a") }).unwrap();
        world.see(&granted("b", 1, Some(6))).unwrap();
        world.see(&Fact::Wrote { child: child(), token: FencingToken::new(6) }).unwrap();
        world.see(&Fact::Wrote { child: child(), token: FencingToken::new(5) }).unwrap();
        world.see(&Fact::Resumed { host: name("a") }).unwrap();
        world.see(&writes("a")).unwrap();
        world.see(&writes("b")).unwrap();
        world.at(9);
        assert!(world.see(&writes("a")).is_err());
    }
}
