//! Key files that hold several keys and are reloaded while the member runs.

use std::{
    fs, io,
    path::{self, Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use super::{
    BackendUrl,
    key::{Key, KeyError, read_key_file},
};

/// The `tracing` target of this module.
const LOG: &str = "pogo::keys";
/// Time between two reads of a key file.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a key file in bytes, including comments.
const FILE_BYTES: u64 = 16 * 1024;

/// The pre-shared keys of a member. The member authenticates with the first key and accepts all of
/// them. Clones share their keys, and `Debug` redacts them.
///
/// To rotate a key without downtime, finish each of these steps on all members before the next:
/// append the new key to the file, move it to the top, and remove the old key.
///
/// # Examples
/// ```no_run
/// use pogo_backend::key::KeyRing;
///
/// let keys = KeyRing::watch("/etc/pogo/cluster.key")?;
/// # Ok::<(), pogo_backend::key::KeyError>(())
/// ```
#[derive(Debug, Clone)]
pub struct KeyRing(Source);

#[derive(Debug, Clone)]
enum Source {
    Fixed(Key),
    File(Arc<KeyFile>),
}

#[derive(Debug)]
struct KeyFile {
    path: PathBuf,
    keys: Mutex<Vec<Key>>,
    generation: AtomicU64,
    /// Locked while the file is read, so that an older read cannot overwrite a newer one.
    polls: Mutex<Polls>,
    /// Dropping this sender stops the polling thread.
    _stop: mpsc::Sender<()>,
}

#[derive(Debug, Default)]
struct Polls {
    /// The result of the latest read.
    last: Option<Result<Vec<Key>, String>>,
    /// Whether that result has been applied or logged.
    is_handled: bool,
}

impl KeyRing {
    /// Maximum number of keys in a file.
    pub const MAX_KEYS: usize = 8;

    /// Creates a ring with one key that never changes.
    pub const fn fixed(key: Key) -> Self {
        Self(Source::Fixed(key))
    }

    /// Reads a file with one key per line. `#` starts a comment.
    ///
    /// A thread applies changes to the file within about 2 s, until the last clone is dropped. If
    /// the file becomes unreadable or invalid, the thread logs a warning and keeps the previous
    /// keys. A pipe is read only once.
    ///
    /// # Errors
    /// Returns [`KeyError`] if the file is unreadable or invalid. The error never includes its
    /// content.
    pub fn watch(path: impl AsRef<Path>) -> Result<Self, KeyError> {
        let path = path.as_ref();
        let (stop, stopped) = mpsc::channel();
        let file = Arc::new(KeyFile::open(path, stop)?);
        if path.is_file() {
            let file = Arc::downgrade(&file);
            let thread = thread::Builder::new().name("pogo-keys".to_owned());
            thread
                .spawn(move || poll_until_dropped(&file, &stopped))
                .map_err(|source| KeyError::Unreadable { path: path.to_owned(), source })?;
        }
        Ok(Self(Source::File(file)))
    }

    /// Reads the file now, with blocking I/O. Does nothing for a [fixed](Self::fixed) key.
    ///
    /// # Errors
    /// Returns [`KeyError`] if the file is unreadable or invalid. The previous keys stay in use.
    pub fn reload(&self) -> Result<(), KeyError> {
        if let Source::File(file) = &self.0 {
            let mut polls = lock(&file.polls);
            file.replace(file.read_again()?);
            *polls = Polls::default();
        }
        Ok(())
    }

    /// Returns the current keys in file order. There is always at least one.
    pub fn keys(&self) -> Vec<Key> {
        match &self.0 {
            Source::Fixed(key) => vec![key.clone()],
            Source::File(file) => lock(&file.keys).clone(),
        }
    }

    /// Returns a counter that increases whenever the keys change. To cache a value that is derived
    /// from the keys, read the counter before calling [`keys`](Self::keys).
    pub fn generation(&self) -> u64 {
        match &self.0 {
            Source::Fixed(_) => 0,
            Source::File(file) => file.generation.load(Ordering::Acquire),
        }
    }
}

/// Two rings are equal if they follow the same file or currently have the same keys.
impl PartialEq for KeyRing {
    fn eq(&self, other: &Self) -> bool {
        matches!((&self.0, &other.0), (Source::File(a), Source::File(b)) if a.path == b.path)
            || self.keys() == other.keys()
    }
}

impl KeyFile {
    fn open(path: &Path, stop: mpsc::Sender<()>) -> Result<Self, KeyError> {
        let keys = Mutex::new(read_key_file(path, FILE_BYTES, parse)?);
        // Symbolic links are not resolved, because Kubernetes updates a secret by replacing one.
        let path = path::absolute(path).unwrap_or_else(|_error| path.to_owned());
        Ok(Self { path, keys, generation: AtomicU64::new(0), polls: Mutex::default(), _stop: stop })
    }

    fn read_again(&self) -> Result<Vec<Key>, KeyError> {
        // Opening a pipe would block until it has a writer.
        if fs::metadata(&self.path).is_ok_and(|it| !it.is_file()) {
            let source = io::Error::other("it is not a regular file");
            return Err(KeyError::Unreadable { path: self.path.clone(), source });
        }
        read_key_file(&self.path, FILE_BYTES, parse)
    }

    /// Acts on the file once two consecutive reads agree. A single read may see a partly written
    /// file, which could lack a key that is still in use.
    fn poll(&self) {
        let mut polls = lock(&self.polls);
        let read = self.read_again().map_err(|error| error.to_string());
        if polls.last.as_ref() != Some(&read) {
            *polls = Polls { last: Some(read), is_handled: false };
        } else if !std::mem::replace(&mut polls.is_handled, true) {
            match read {
                Ok(keys) => self.replace(keys),
                Err(error) => {
                    tracing::warn!(target: LOG, %error, "cannot reload the key file; the previous keys stay in use");
                }
            }
        }
    }

    fn replace(&self, new: Vec<Key>) {
        let mut current = lock(&self.keys);
        if *current == new {
            return;
        }
        let keys = new.len();
        let first_key_changed = current.first() != new.first();
        let skips_a_step = !has_first_key_of(&current, &new) || !has_first_key_of(&new, &current);
        *current = new;
        drop(current);
        self.generation.fetch_add(1, Ordering::Release);
        let file = self.path.display();
        tracing::info!(target: LOG, %file, keys, first_key_changed, "reloaded the key file");
        if skips_a_step {
            tracing::warn!(
                target: LOG,
                %file,
                "members that still have the previous key file cannot connect to this member; to rotate a key \
                 without downtime, append it on all members, then move it to the top, then remove the old key"
            );
        }
    }
}

fn has_first_key_of(keys: &[Key], other: &[Key]) -> bool {
    other.first().is_some_and(|first| keys.contains(first))
}

fn poll_until_dropped(file: &Weak<KeyFile>, stopped: &mpsc::Receiver<()>) {
    while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        if let Some(file) = file.upgrade() {
            file.poll();
        }
    }
}

/// Parses one key per line and drops repeated keys. A key may continue on the following lines,
/// because hex dump tools wrap their output.
pub(crate) fn parse(text: &str) -> Result<Vec<Key>, KeyError> {
    if let Ok(key) = Key::from_text(text) {
        return Ok(vec![key]);
    }
    let mut keys = Vec::new();
    let mut pending = String::new();
    let mut first_line = 0;
    for (number, line) in (1_usize..).zip(text.lines()) {
        if pending.is_empty() {
            first_line = number;
        }
        pending.push_str(BackendUrl::plain(line.split('#').next().unwrap_or_default()));
        if let Ok(key) = Key::from_text(&pending) {
            pending.clear();
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
    }
    if !pending.is_empty() {
        let found = format!("other text on line {first_line} (write one key per line)");
        return Err(KeyError::Malformed { found });
    }
    match keys.len() {
        0 => Err(KeyError::Malformed { found: "nothing".to_owned() }),
        1..=KeyRing::MAX_KEYS => Ok(keys),
        count => Err(KeyError::TooMany { count }),
    }
}

/// Locks the state and ignores poisoning, because no update can be left half done.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use tempfile::NamedTempFile;

    use super::*;

    fn key(byte: u8) -> Key {
        Key::from_bytes([byte; Key::BYTES])
    }

    fn lines(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| key(*byte).to_text() + "\n").collect()
    }

    #[test]
    fn keys_are_read_in_order_in_any_usual_spelling() {
        let one = key(1).to_text();
        let two = key(0).to_text();
        let (head, tail) = one.split_at(60);
        for text in [
            format!("{one}\n{two}"),
            format!("# current\r\n\"{one}\" # since May\r\n\r\n  {two}\r\n"),
            format!("{head}\n{tail}\n{}=\n", "A".repeat(43)),
            lines(&[1, 0, 1]),
        ] {
            assert_eq!(parse(&text).unwrap(), [key(1), key(0)], "{text}");
        }
    }

    #[test]
    fn error_names_the_cause_without_the_content() {
        for (text, cause) in [
            (lines(&[1]) + "\ns3cret\n" + &lines(&[2]), "on line 3"),
            (lines(&[1, 2]).replace('\n', ""), "one key per line"),
            ("# s3cret\n".to_owned(), "found nothing"),
            (lines(&[1, 2, 3, 4, 5, 6, 7, 8, 9]), "9 keys, but at most 8"),
        ] {
            let error = parse(&text).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
            assert!(!error.contains("s3cret") && !error.contains("0101"), "{error}");
        }
    }

    #[test]
    fn partly_written_or_invalid_file_changes_nothing() {
        let path = NamedTempFile::new().unwrap();
        fs::write(&path, lines(&[1, 2])).unwrap();
        let file = KeyFile::open(path.path(), mpsc::channel().0).unwrap();
        for text in [&lines(&[2]), "", "", "garbage", "garbage", &lines(&[2, 1])] {
            fs::write(&path, text).unwrap();
            file.poll();
            assert_eq!(*lock(&file.keys), [key(1), key(2)]);
        }
        file.poll();
        assert_eq!(*lock(&file.keys), [key(2), key(1)]);
        assert_eq!(file.generation.into_inner(), 1);
    }

    #[test]
    fn rings_of_one_file_stay_equal_during_a_reload() {
        let path = NamedTempFile::new().unwrap();
        fs::write(&path, lines(&[1])).unwrap();
        let one = KeyRing::watch(&path).unwrap();
        let other = KeyRing::watch(&path).unwrap();
        fs::write(&path, lines(&[1, 2])).unwrap();
        one.reload().unwrap();
        assert_eq!(one, other);
        drop(path);
        assert!(one.reload().is_err());
        assert_eq!(one.keys(), [key(1), key(2)]);
    }
}
