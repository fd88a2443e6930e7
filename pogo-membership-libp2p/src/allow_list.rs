//! The allow-list of peer ids.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    time::SystemTime,
};

use pogo_backend::BackendUrl;
use pogo_core::id::MemberName;

use crate::identity::{Identity, NoIdentity};

/// Maximum file size, enough for about ten thousand peers.
const FILE_BYTES: u64 = 1 << 20;

/// The peers that may join the cluster, each with an optional reserved member name.
///
/// # Examples
///
/// ```
/// use pogo_membership_libp2p::{AllowList, Identity};
///
/// let peer: Identity = "12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp".parse()?;
/// let list = AllowList::of([(peer, None)]);
/// assert!(list.admits(peer));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllowList {
    peers: BTreeMap<Identity, Option<MemberName>>,
    /// The source file and its modification time.
    file: Option<(PathBuf, Option<SystemTime>)>,
}

/// Error loading an allow-list.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AllowError {
    /// The file cannot be read.
    #[error("cannot read the allow-list {}: {source}", path.display())]
    Unreadable {
        /// Path of the allow-list.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A line is invalid.
    #[error("line {line} of the allow-list {}: {fault}", path.display())]
    Line {
        /// Path of the allow-list.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        /// A description of the error.
        fault: String,
    },
    /// The file lists no peers.
    #[error("the allow-list {} is empty: add each member's peer id, one per line", path.display())]
    Empty {
        /// Path of the allow-list.
        path: PathBuf,
    },
}

impl AllowList {
    /// Creates a list from peers and their optional reserved member names.
    pub fn of(peers: impl IntoIterator<Item = (Identity, Option<MemberName>)>) -> Self {
        Self { peers: peers.into_iter().collect(), file: None }
    }

    /// Reads an allow-list file. Each line has a peer id, optionally followed by a member name to
    /// reserve for that peer. `#` starts a comment.
    ///
    /// # Errors
    /// Returns an [`AllowError`] if the file is unreadable, invalid or empty.
    pub fn read(path: &Path) -> Result<Self, AllowError> {
        // Get the modification time first, so that a concurrent edit triggers a later reload.
        let modified = changed(path);
        let text = BackendUrl::read_text(path, FILE_BYTES)
            .map_err(|source| AllowError::Unreadable { path: path.to_owned(), source })?;

        let peers = parse(&text).map_err(|(line, fault)| AllowError::Line {
            path: path.to_owned(),
            line,
            fault,
        })?;
        if peers.is_empty() {
            return Err(AllowError::Empty { path: path.to_owned() });
        }

        Ok(Self { peers, file: Some((path.to_owned(), modified)) })
    }

    /// Returns whether `peer` is on the list.
    pub fn admits(&self, peer: Identity) -> bool {
        self.peers.contains_key(&peer)
    }

    /// Returns the reserved member names with their owners.
    pub(crate) fn names(&self) -> BTreeMap<MemberName, Identity> {
        self.peers.iter().filter_map(|(peer, name)| Some((name.clone()?, *peer))).collect()
    }

    /// Reloads the list if its file has changed since the last read.
    pub(crate) fn renewed(&mut self) -> Option<Result<Self, AllowError>> {
        let (path, last_modified) = self.file.as_mut()?;
        let modified = changed(path);
        if modified == *last_modified {
            return None;
        }

        // Do not retry an invalid file until it changes again.
        *last_modified = modified;
        Some(Self::read(path))
    }
}

fn changed(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).ok()?.modified().ok()
}

pub(crate) type LineError = (usize, String);

pub(crate) fn parse(text: &str) -> Result<BTreeMap<Identity, Option<MemberName>>, LineError> {
    let mut peers = BTreeMap::new();
    let mut owners = BTreeMap::new();

    for (line, text) in (1..).zip(text.lines()) {
        let uncommented = text.split('#').next().unwrap_or_default();
        let mut words = uncommented.split([' ', '\t', ',']).filter(|word| !word.trim().is_empty());
        let Some(id) = words.next() else { continue };

        let peer: Identity =
            id.parse().map_err(|error: NoIdentity| (line, format!("{id:?} {error}")))?;
        let name = words.next().map(MemberName::new).transpose();
        let name = name.map_err(|error| (line, error.to_string()))?;
        if let Some(word) = words.next() {
            return Err((line, format!("unexpected {word:?} after the peer id and name")));
        }

        if let Some(name) = &name
            && owners.insert(name.clone(), peer).is_some_and(|owner| owner != peer)
        {
            return Err((line, format!("the name {name} already belongs to another peer")));
        }
        peers.insert(peer, name);
    }

    Ok(peers)
}

#[cfg(test)]
mod tests {
    use libp2p::identity::Keypair;

    use super::*;

    fn peer() -> Identity {
        Identity::of(&Keypair::generate_ed25519()).unwrap()
    }

    #[test]
    fn list_tolerates_comments_and_whitespace() {
        let one = peer();
        let two = peer();
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, format!("# ours\r\n\r\n{one} web-1  # the first\r\n\t{two}\r\n")).unwrap();
        let list = AllowList::read(file.path()).unwrap();
        assert!(list.admits(one) && list.admits(two) && !list.admits(peer()));
        assert_eq!(list.names(), BTreeMap::from([(MemberName::new("web-1").unwrap(), one)]));
    }

    #[test]
    fn errors_name_the_file_line_and_cause() {
        let one = peer();
        let two = peer();
        let file = tempfile::NamedTempFile::new().unwrap();
        for (content, said) in [
            (format!("{one}\nweb-1\n"), "line 2 of"),
            (format!("{one}\nweb-1\n"), "\"web-1\" is not a valid peer id"),
            (format!("{one} a b"), "unexpected \"b\" after"),
            (format!("{one} a\n{two} a"), "belongs to another peer"),
            ("# nobody yet\n".to_owned(), "is empty"),
        ] {
            fs::write(&file, content).unwrap();
            let error = AllowList::read(file.path()).unwrap_err().to_string();
            assert!(error.contains(said), "{error}");
            assert!(error.contains(&file.path().display().to_string()), "{error}");
        }
        let error = AllowList::read(Path::new("no/such.list")).unwrap_err().to_string();
        assert!(error.starts_with("cannot read the allow-list no/such.list"), "{error}");
    }
}
