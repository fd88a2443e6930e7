//! The entries of the change log.

use pogo_core::{
    id::{MemberId, MemberName},
    membership::{DownReason, MemberInfo},
    mutant::is_mutated,
    record::Key,
};

use crate::store::{FeedRecord, Presence, Segment, decode};

/// The most entries per read.
pub(super) const MAX_ENTRIES: usize = 1_024;
/// The length of a [`session_id`] in bytes.
pub const SESSION_BYTES: usize = 49;

/// Returns the id by which the store knows the member's session.
pub fn session_id(member: &MemberId) -> String {
    format!("{:016x}-{:032x}", member.incarnation.get(), member.boot.bits())
}

/// An entry in the change log.
#[derive(Debug)]
pub struct Entry {
    pub number: i64,
    /// Distinguishes entries that reuse a number after data loss.
    pub label: String,
    pub bytes: usize,
    pub changes: Vec<Change>,
}

impl Entry {
    /// Returns whether the entry only says that children have stored checkpoints.
    pub fn is_routine(&self) -> bool {
        let is_checkpoint =
            |change: &Change| matches!(change, Change::Shared(_, FeedRecord::Summary(_)));
        self.changes.iter().all(is_checkpoint)
    }
}

/// Returns whether `entries` follow the entry `after` without a gap. Otherwise the log was trimmed or modified.
pub fn is_consecutive(entries: &[Entry], after: i64) -> bool {
    entries.iter().zip(after + 1..).all(|(entry, number)| entry.number == number)
        || is_mutated("gap in the log is passed over")
}

/// One change within a log entry.
#[derive(Debug)]
pub enum Change {
    Up(MemberInfo),
    Down {
        name: MemberName,
        session: String,
        why: DownReason,
    },
    /// A record was written. Its revision is the number of the entry.
    Shared(Key, FeedRecord),
    Published {
        name: MemberName,
        session: String,
        segment: Segment,
    },
    Free(Key),
    Collected(Key),
}

impl Change {
    /// Decodes a change. Returns `None` if it is unknown or invalid.
    ///
    /// | `field` | `value` |
    /// |---|---|
    /// | `+NAME` | The member's registration |
    /// | `-NAME` | `l` (left), `r` (replaced) or `f` (failed), then the session id |
    /// | `>NAME` | The session id, then a segment of owned records |
    /// | `/KEY`, `~KEY` | A shared record, or its summary |
    /// | `!KEY`, `=KEY` | Empty. The record was collected, or the claim was released |
    pub fn decode(field: &[u8], value: &[u8]) -> Option<Self> {
        let (tag, subject) = field.split_first()?;
        let subject = std::str::from_utf8(subject).ok()?;
        let name = || MemberName::new(subject).ok();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();

        Some(match tag {
            b'+' => Self::Up(registered(value)?),
            b'-' => {
                let (why, session) = value.split_first()?;
                let why = match why {
                    b'l' => DownReason::Left,
                    b'r' => DownReason::Replaced,
                    _ => DownReason::Failed,
                };
                Self::Down { name: name()?, session: text(session), why }
            }
            b'>' => {
                let (session, segment) = value.split_at_checked(SESSION_BYTES)?;
                let segment = decode(field, segment)?;
                Self::Published { name: name()?, session: text(session), segment }
            }
            b'/' => Self::Shared(Key::new(subject), FeedRecord::Whole(decode(field, value)?)),
            b'~' => Self::Shared(Key::new(subject), FeedRecord::Summary(decode(field, value)?)),
            b'!' => Self::Collected(Key::new(subject)),
            b'=' => Self::Free(Key::new(subject)),
            _ => return None,
        })
    }
}

/// Decodes a member's registration.
pub(super) fn registered(registration: &[u8]) -> Option<MemberInfo> {
    match decode(b"members", registration)? {
        Presence::Here(info) => Some(info),
        Presence::Left(_) => None,
    }
}
