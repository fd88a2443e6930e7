//! The reasons in reports and rejections that peers act on.
//!
//! A reason is a sentence for operators. Members recognize some of them by their text, so those texts must not change.

use std::fmt::Display;

const UNCONFIRMED_CLAIM: &str = "its claim is not confirmed yet";
const TENTATIVE_REJECTION: &str = "it kept failing here, so it tries another member: ";

/// Why a starting child has not been launched yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum StartWait {
    /// Its member limits the concurrent starts of its kind (R52).
    Turn,
    /// The request for its claim got no response.
    UnconfirmedClaim,
    /// Any other obstacle, which may last.
    Blocked,
}

impl StartWait {
    /// The reason for [`Self::Turn`].
    pub(in crate::node) const TURN_REASON: &str = "it waits for its turn, because its member limits the concurrent starts of its kind (`max_starts`)";

    /// Returns the reason for [`Self::UnconfirmedClaim`].
    pub(in crate::node) fn unconfirmed_claim_reason(error: impl Display) -> String {
        format!("{UNCONFIRMED_CLAIM}: {error}")
    }

    pub(in crate::node) fn parse(reason: &str) -> Self {
        if reason == Self::TURN_REASON {
            Self::Turn
        } else if reason.starts_with(UNCONFIRMED_CLAIM) {
            Self::UnconfirmedClaim
        } else {
            Self::Blocked
        }
    }
}

/// What a rejection says about the member that publishes it (R31).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Rejection {
    /// The member cannot run the child.
    Definite,
    /// The child only tries another member, which is no evidence against this one.
    Tentative,
}

impl Rejection {
    /// Returns the reason for [`Self::Tentative`].
    pub(in crate::node) fn tentative_reason(failure: impl Display) -> String {
        format!("{TENTATIVE_REJECTION}{failure}")
    }

    pub(in crate::node) fn parse(reason: &str) -> Self {
        if reason.starts_with(TENTATIVE_REJECTION) { Self::Tentative } else { Self::Definite }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_keep_their_published_text() {
        let turn = "it waits for its turn, because its member limits the concurrent starts of its kind (`max_starts`)";
        assert_eq!(StartWait::TURN_REASON, turn);
        assert_eq!(StartWait::parse(turn), StartWait::Turn);

        let claim = "its claim is not confirmed yet: timeout";
        assert_eq!(StartWait::unconfirmed_claim_reason("timeout"), claim);
        assert_eq!(StartWait::parse(claim), StartWait::UnconfirmedClaim);
        assert_eq!(StartWait::parse("timeout"), StartWait::Blocked);

        let rejection = "it kept failing here, so it tries another member: panic";
        assert_eq!(Rejection::tentative_reason("panic"), rejection);
        assert_eq!(Rejection::parse(rejection), Rejection::Tentative);
        assert_eq!(Rejection::parse("panic"), Rejection::Definite);
    }
}
