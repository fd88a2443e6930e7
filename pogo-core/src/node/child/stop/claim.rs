//! Claims: the lease-backed locks that keep a strict child on at most one member (R18, R25).
//!
//! [`Claim`] is the state machine for one child. `claim_requests` connects it to the backend.
//!
//! | State | `grant` | `doubt` | `lose` | `begin_release` | `finish_release` |
//! |---|---|---|---|---|---|
//! | `NotHeld` | `Held` | | | `Releasing` | |
//! | `Held` | `Held` | `InDoubt` | `NotHeld` | `Releasing` | `NotHeld` |
//! | `InDoubt` | `Held` | | `NotHeld` | `Releasing` | `NotHeld` |
//! | `Releasing` | | | drops the token | | `NotHeld` |
//!
//! An empty cell means no change. A run may start only in `Held`.

use crate::id::{FencingToken, MemberName};

/// This member's view of the claim on one child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct Claim {
    state: State,
    /// The member named in the last denial. Boxed because denials are rare.
    other_holder: Option<Box<MemberName>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    NotHeld,
    Held(FencingToken),
    /// The claim may have expired, and the backend has been asked to confirm it.
    InDoubt(FencingToken),
    /// A release is pending. A new request must wait, or the release could undo its grant.
    Releasing(Option<FencingToken>),
}

impl Claim {
    pub(in crate::node) const NONE: Self = Self { state: State::NotHeld, other_holder: None };

    /// Returns the fencing token, unless the claim is known to be lost or released.
    pub(in crate::node) const fn token(&self) -> Option<FencingToken> {
        match self.state {
            State::NotHeld => None,
            State::Held(token) | State::InDoubt(token) => Some(token),
            State::Releasing(token) => token,
        }
    }

    /// Returns whether the claim is held and confirmed, so that a run may start.
    pub(in crate::node) const fn is_confirmed(&self) -> bool {
        matches!(self.state, State::Held(_))
    }

    /// Returns whether the claim was granted and still has to be released.
    pub(in crate::node) const fn needs_release(&self) -> bool {
        matches!(self.state, State::Held(_) | State::InDoubt(_))
    }

    /// Returns whether the claim is neither held nor being released.
    pub(in crate::node) const fn is_idle(&self) -> bool {
        matches!(self.state, State::NotHeld)
    }

    pub(in crate::node) const fn is_releasing(&self) -> bool {
        matches!(self.state, State::Releasing(_))
    }

    /// Returns the member that held the claim when this member was last denied it.
    pub(in crate::node) fn other_holder(&self) -> Option<&MemberName> {
        self.other_holder.as_deref()
    }

    /// Forgets the last denial, so that the claim is requested again.
    pub(super) fn forget_denial(&mut self) {
        self.other_holder = None;
    }

    pub(super) fn record_denial(&mut self, holder: MemberName) {
        self.other_holder = Some(Box::new(holder));
    }

    pub(super) const fn grant(&mut self, token: FencingToken) {
        if !self.is_releasing() {
            self.state = State::Held(token);
        }
    }

    pub(super) const fn doubt(&mut self) {
        if let State::Held(token) = self.state {
            self.state = State::InDoubt(token);
        }
    }

    pub(super) const fn lose(&mut self) {
        self.state = if self.is_releasing() { State::Releasing(None) } else { State::NotHeld };
    }

    pub(super) const fn begin_release(&mut self) {
        self.state = State::Releasing(self.token());
    }

    pub(super) const fn finish_release(&mut self) {
        self.state = State::NotHeld;
    }
}

#[cfg(test)]
mod tests {
    use super::{State::*, *};

    const OLD: FencingToken = FencingToken::new(1);
    const NEW: FencingToken = FencingToken::new(2);

    #[test]
    fn transitions_match_the_table() {
        let events: [fn(&mut Claim); 5] = [
            |claim| claim.grant(NEW),
            Claim::doubt,
            Claim::lose,
            Claim::begin_release,
            Claim::finish_release,
        ];
        let releasing = Releasing(Some(OLD));
        for (state, row) in [
            (NotHeld, [Held(NEW), NotHeld, NotHeld, Releasing(None), NotHeld]),
            (Held(OLD), [Held(NEW), InDoubt(OLD), NotHeld, releasing, NotHeld]),
            (InDoubt(OLD), [Held(NEW), InDoubt(OLD), NotHeld, releasing, NotHeld]),
            (releasing, [releasing, releasing, Releasing(None), releasing, NotHeld]),
        ] {
            let results = events.map(|event| {
                let mut claim = Claim { state, other_holder: None };
                event(&mut claim);
                claim.state
            });
            assert_eq!(results, row, "from {state:?}");
        }
    }

    #[test]
    fn claim_in_doubt_allows_no_start_but_must_be_released() {
        let mut claim = Claim::NONE;
        claim.grant(OLD);
        assert!(claim.is_confirmed());
        claim.doubt();
        assert!(!claim.is_confirmed() && claim.needs_release());
    }
}
