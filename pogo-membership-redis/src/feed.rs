//! What happens in the scope: a snapshot, and the log that goes on from it.
//!
//! Entries have dense numbers, so that one which is missing shows: the log was cut, or somebody else wrote there.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{MemberId, MemberName},
    membership::{DownReason, Event, MemberInfo},
    record::{Key, Record},
    store::{Fall, Presence, Reports, Segment, Sender, Told, decode},
};
use redis::{Value, cmd};

use crate::{
    answer::{Answer, only_stream, pairs},
    connect::Connection,
    error::{Meaning, unavailable},
    keys::{Keys, SESSION_BYTES, session},
    records::record,
    session::Shared,
    snapshot::{Overtaken, Snapshot},
};

/// Entries that are read at a time, and how many fewer where they do not come in time.
const ENTRIES: usize = 64;
const SHRINK: usize = 8;
/// For how long the server holds a question for news. A connection that says nothing for longer may be ended by
/// what stands between.
const WAIT: Duration = Duration::from_secs(10);
/// Snapshots that what happened meanwhile overtook, before the connection is held to be of no use.
const OVERTAKEN: u32 = 5;

/// An entry of the log.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) number: i64,
    /// When it was written, as the server says.
    pub(crate) at: String,
    pub(crate) changes: Vec<Change>,
}

/// One thing that happened.
#[derive(Debug)]
pub(crate) enum Change {
    Up(MemberInfo),
    Down { name: MemberName, session: String, why: DownReason },
    Shared(Key, i64, Record),
    Said { name: MemberName, session: String, segment: Segment },
    Free(Key),
}

/// The entries after that one, at most so many; `None` where some are missing.
pub(crate) async fn entries(
    connection: &Connection,
    keys: &Keys,
    after: i64,
    most: usize,
) -> Result<Option<Vec<Entry>>, Meaning> {
    let mut ask = cmd("XRANGE");
    ask.arg(keys.log()).arg(format!("{after}-2")).arg("+").arg("COUNT").arg(most);
    in_sequence(connection.ask(&ask, Duration::ZERO).await?, after)
}

/// Reads entries, of which the first is to come right after that one.
fn in_sequence(answer: Value, after: i64) -> Result<Option<Vec<Entry>>, Meaning> {
    let (mut parts, mut entries) = (Answer::of(answer)?, Vec::new());
    while let Some(entry) = parts.next() {
        let mut entry = Answer::of(entry)?;
        let id = entry.text()?.unwrap_or_default();
        let number =
            id.split('-').next().and_then(|number| number.parse().ok()).unwrap_or_default();
        if number != after + 1 + i64::try_from(entries.len()).unwrap_or(i64::MAX)
            && !pogo_core::mutant::planted("gap in the log is passed over")
        {
            return Ok(None);
        }
        let mut fields = pairs(entry.next().unwrap_or_default())?.into_iter();
        let at = fields
            .next()
            .map(|(_, at)| String::from_utf8_lossy(&at).into_owned())
            .unwrap_or_default();
        entries.push(Entry {
            number,
            at,
            changes: fields.filter_map(|(what, value)| change(&what, &value)).collect(),
        });
    }
    Ok(Some(entries))
}

fn change(what: &[u8], value: &[u8]) -> Option<Change> {
    let (kind, of) = what.split_first()?;
    let of = std::str::from_utf8(of).ok()?;
    let name = || MemberName::new(of).ok();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match kind {
        b'+' => match decode(what, value)? {
            Presence::Here(info) => Some(Change::Up(info)),
            Presence::Left(_) => None,
        },
        b'-' => {
            let (why, session) = value.split_first()?;
            let why = match why {
                b'l' => DownReason::Left,
                b'r' => DownReason::Replaced,
                _ => DownReason::Failed,
            };
            Some(Change::Down { name: name()?, session: text(session), why })
        }
        b'/' => {
            let key = Key::new(of);
            let (number, record) = record(&key, value)?;
            Some(Change::Shared(key, number, record))
        }
        b'>' => {
            let (session, segment) = value.split_at_checked(SESSION_BYTES)?;
            Some(Change::Said {
                name: name()?,
                session: text(session),
                segment: decode(what, segment)?,
            })
        }
        b'=' => Some(Change::Free(Key::new(of))),
        _ => None,
    }
}

/// Where a member's feed is.
#[derive(Debug)]
pub(crate) struct Feed {
    sender: Sender,
    /// The last entry that was told; `None` where a snapshot comes first.
    told: Option<i64>,
    members: BTreeMap<MemberName, MemberId>,
    reports: Reports,
}

/// Why reading ended.
enum Ended {
    /// Entries are missing.
    Gap,
    /// There was no answer in time.
    Late(Duration),
    Fell(Fall),
}

impl From<Meaning> for Ended {
    fn from(meaning: Meaning) -> Self {
        if let Meaning::Late(within) = meaning {
            Self::Late(within)
        } else {
            Self::Fell(meaning.fall())
        }
    }
}

impl Feed {
    pub(crate) fn new(sender: Sender) -> Self {
        Self { sender, told: None, members: BTreeMap::new(), reports: Reports::default() }
    }

    /// Tells a snapshot that was read; what it does not name is gone.
    pub(crate) fn tell_snapshot(&mut self, mut snapshot: Snapshot, rolled_back: bool) {
        self.tell(Event::Reset { rolled_back });
        for event in snapshot.events() {
            self.tell(event);
        }
        self.members =
            snapshot.members.into_values().map(|info| (info.id.name.clone(), info.id)).collect();
        self.reports = snapshot.reports;
        self.told = Some(snapshot.entry);
        self.sender.send(Told::UpTo(snapshot.entry));
        self.tell(Event::Synced);
    }

    /// For news that come from elsewhere.
    pub(crate) fn teller(&self) -> Sender {
        self.sender.clone()
    }

    pub(crate) fn tell_end(&self) {
        self.tell(Event::Evicted);
    }

    /// Follows what happens until the connection is of no use any more, and says why.
    pub(crate) async fn follow(&mut self, shared: &Shared, connection: &Connection) -> Fall {
        let (mut overtaken, mut most) = (0, ENTRIES);
        loop {
            // Questions for news hold up whatever is asked after them.
            let reader = match connection.another(&shared.config, &shared.keys).await {
                Ok(reader) => reader,
                Err(meaning) => return meaning.fall(),
            };
            if self.told.is_none() {
                match Snapshot::read(&reader, &shared.keys, &shared.me).await {
                    Ok(Ok(snapshot)) if snapshot.life != shared.entered.life.value() => {
                        return Fall::Ended;
                    }
                    Ok(Ok(snapshot))
                        if snapshot
                            .members
                            .get(&shared.me.name)
                            .is_some_and(|info| info.id == shared.me) =>
                    {
                        shared.note_told(snapshot.entry, snapshot.written_at.as_deref());
                        self.tell_snapshot(snapshot, false);
                    }
                    Ok(Ok(_without_me)) => return Fall::Ended,
                    Ok(Err(Overtaken)) if overtaken < OVERTAKEN => {
                        overtaken += 1;
                        continue;
                    }
                    Ok(Err(Overtaken)) => {
                        return Fall::Broken(unavailable("more happens than can be read"));
                    }
                    Err(meaning) => return meaning.fall(),
                }
            }
            match self.read(shared, &reader, most).await {
                Ended::Gap => self.told = None,
                Ended::Late(_) if most > 1 => most = (most / SHRINK).max(1),
                Ended::Late(within) => return Meaning::Late(within).fall(),
                Ended::Fell(fall) => return fall,
            }
        }
    }

    async fn read(&mut self, shared: &Shared, reader: &Connection, most: usize) -> Ended {
        loop {
            self.sender.has_room().await;
            let Some(told) = self.told else { return Ended::Gap };
            let newest = shared.newest();
            let mut ask = cmd("XREAD");
            ask.arg("COUNT").arg(most).arg("BLOCK").arg(WAIT.as_millis().to_string());
            ask.arg("STREAMS").arg(shared.keys.log()).arg(format!("{told}-2"));
            let answer = match reader.ask(&ask, WAIT).await {
                Ok(answer) => answer,
                Err(meaning) => return meaning.into(),
            };
            match news(answer, told) {
                // There is nothing after that entry, and yet there was.
                Ok(Some(entries)) if entries.is_empty() && newest > told => return Ended::Gap,
                Ok(Some(entries)) => {
                    for entry in entries {
                        if let Err(fall) = self.apply(shared, entry) {
                            return Ended::Fell(fall);
                        }
                    }
                }
                Ok(None) => return Ended::Gap,
                Err(meaning) => return meaning.into(),
            }
        }
    }

    fn apply(&mut self, shared: &Shared, entry: Entry) -> Result<(), Fall> {
        let (mut records, mut free) = (Vec::new(), Vec::new());
        for change in entry.changes {
            match change {
                Change::Shared(key, number, record) => {
                    shared.note_record(&key, number);
                    records.push((key, record));
                }
                Change::Free(key) => free.push(key),
                Change::Up(info) => self.up(shared, info)?,
                Change::Down { name, session, why } => self.down(shared, &name, &session, why)?,
                Change::Said { name, session: by, segment } => {
                    if let Some(owner) =
                        self.members.get(&name).filter(|id| session(id) == by).cloned()
                        && owner != shared.me
                        && let Some(updates) = self.reports.read(&name, segment)
                        && !updates.is_empty()
                    {
                        self.tell(Event::Owned(owner, updates));
                    }
                }
            }
        }
        if !records.is_empty() {
            self.tell(Event::Shared(records));
        }
        if !free.is_empty() {
            self.tell(Event::ClaimFree(free));
        }
        shared.note_told(entry.number, Some(&entry.at));
        self.told = Some(entry.number);
        self.sender.send(Told::UpTo(entry.number));
        Ok(())
    }

    fn up(&mut self, shared: &Shared, info: MemberInfo) -> Result<(), Fall> {
        if let Some(known) =
            self.members.get(&info.id.name).filter(|known| **known != info.id).cloned()
        {
            self.down(shared, &known.name, &session(&known), DownReason::Replaced)?;
        }
        self.members.insert(info.id.name.clone(), info.id.clone());
        self.tell(Event::MemberUp(info));
        Ok(())
    }

    fn down(
        &mut self,
        shared: &Shared,
        name: &MemberName,
        by: &str,
        why: DownReason,
    ) -> Result<(), Fall> {
        let Some(id) = self.members.get(name).filter(|id| session(id) == by).cloned() else {
            return Ok(());
        };
        self.members.remove(name);
        self.reports.forget(name);
        if id == shared.me {
            return Err(Fall::Ended);
        }
        self.tell(Event::MemberDown(id, why));
        Ok(())
    }

    fn tell(&self, event: Event) {
        self.sender.send(Told::Event(event));
    }
}

/// The entries in an answer to `XREAD`; none where there was no news.
fn news(answer: Value, after: i64) -> Result<Option<Vec<Entry>>, Meaning> {
    in_sequence(only_stream(answer)?, after)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Value {
        Value::BulkString(text.into())
    }

    fn stream(ids: &[&str]) -> Value {
        let entry =
            |id: &&str| Value::Array(vec![text(id), Value::Array(vec![text("at"), text("1.2")])]);
        let entries = Value::Array(ids.iter().map(entry).collect());
        Value::Array(vec![Value::Array(vec![text("log"), entries])])
    }

    #[test]
    fn entry_that_is_missing_shows() {
        let read = |ids: &[&str], after| news(stream(ids), after).unwrap().map(|it| it.len());
        assert_eq!(read(&["8-1", "9-1"], 7), Some(2));
        assert_eq!(read(&["9-1"], 7), None, "what came next was cut off");
        assert_eq!(read(&["8-1", "10-1"], 7), None);
        assert_eq!(news(Value::Nil, 7).unwrap().map(|it| it.len()), Some(0), "no news");
    }

    #[test]
    fn what_another_program_wrote_is_not_there() {
        for what in [&b""[..], b"+", b"-a", b"/k", b">a", b"?x"] {
            assert!(change(what, b"hello").is_none() || what == b"-a", "{what:?}");
        }
    }
}
