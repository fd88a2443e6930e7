//! The roles of a plan's members. They follow from the names, so that they survive shrinking.

use pogo_core::{id::MemberName, membership::Role};

/// Returns the role of a member. `nonvoter0` and `client0` are examples of members that do not vote.
pub(crate) fn role_of(member: &MemberName) -> Role {
    match member.as_str().trim_end_matches(|it: char| it.is_ascii_digit()) {
        "nonvoter" => Role::NonVoter,
        "client" => Role::Client,
        _ => Role::Voter,
    }
}

pub(crate) fn votes(member: &MemberName) -> bool {
    role_of(member) == Role::Voter
}

pub(crate) fn is_client(member: &MemberName) -> bool {
    role_of(member) == Role::Client
}
