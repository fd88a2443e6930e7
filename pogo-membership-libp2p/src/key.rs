//! A peer's private identity key, stored in a file that only its owner can read.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Write},
    path::{Path, PathBuf},
};

use libp2p::identity::Keypair;
use pogo_backend::{
    BackendUrl,
    key::{Key, KeyError},
};

use crate::{
    LOG,
    identity::{Identity, NoIdentity},
};

/// Prefix that distinguishes an identity key from a cluster's pre-shared key.
const KIND: &str = "ed25519:";

/// Maximum size of a key file, including whitespace.
const FILE_BYTES: u64 = 1024;

/// Error loading or creating an identity key. Messages never contain key material.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PeerKeyError {
    /// The file cannot be read.
    #[error("cannot read the key file {}: {source}", path.display())]
    Unreadable {
        /// Path of the key file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file did not exist and could not be created.
    #[error("cannot create the key file {}: {source}", path.display())]
    Unwritable {
        /// Path of the key file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file does not contain an identity key.
    #[error("the key file {} does not contain an identity key: create one with `pogo keygen --libp2p`", path.display())]
    Malformed {
        /// Path of the key file.
        path: PathBuf,
    },
    /// The file contains a pre-shared cluster key instead of an identity key.
    #[error(
        "the key file {} contains a pre-shared cluster key: pass it as `psk`, and set `key` to a \
         separate file for each member, which is created if needed", path.display()
    )]
    Shared {
        /// Path of the key file.
        path: PathBuf,
    },
    /// Another member has locked the file.
    #[error("the key file {} is in use by another member: give each member its own file", path.display())]
    InUse {
        /// Path of the key file.
        path: PathBuf,
    },
    /// The operating system's random number generator failed.
    #[error(transparent)]
    NoRandomness(#[from] KeyError),
    /// The key type is unsupported.
    #[error(transparent)]
    NoIdentity(#[from] NoIdentity),
}

/// Generates an identity key and returns the contents for its key file.
///
/// # Errors
/// Returns [`PeerKeyError::NoRandomness`] if the random number generator fails.
pub fn generate() -> Result<String, PeerKeyError> {
    Ok(format!("{KIND}{}\n", Key::generate()?.to_text()))
}

/// Reads a key file and returns its public identity. The file is not modified.
///
/// # Errors
/// Returns a [`PeerKeyError`] if the file is unreadable or does not contain an identity key.
pub fn identity(path: &Path) -> Result<Identity, PeerKeyError> {
    Ok(Identity::of(&read(path)?)?)
}

/// The identity key of a running peer.
#[derive(Debug)]
pub(crate) struct PeerKey {
    pub(crate) keypair: Keypair,
    /// File lock that keeps other members from using the same key.
    _held: Option<File>,
}

impl PeerKey {
    /// Loads and locks a key file, creating it if needed.
    pub(crate) fn hold(path: &Path) -> Result<Self, PeerKeyError> {
        if !path.exists() {
            write_new(path, &generate()?)
                .map_err(|source| PeerKeyError::Unwritable { path: path.to_owned(), source })?;
            tracing::info!(target: LOG, file = %path.display(), "generated an identity key for this member");
        }

        let keypair = read(path)?;
        let file = File::open(path)
            .map_err(|source| PeerKeyError::Unreadable { path: path.to_owned(), source })?;

        // Continue without a lock if the file system does not support locking.
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => Err(PeerKeyError::InUse { path: path.to_owned() }),
            Ok(()) | Err(TryLockError::Error(_)) => Ok(Self { keypair, _held: Some(file) }),
        }
    }

    /// Generates a key that lasts only for this run.
    pub(crate) fn ephemeral() -> Self {
        Self { keypair: Keypair::generate_ed25519(), _held: None }
    }
}

fn read(path: &Path) -> Result<Keypair, PeerKeyError> {
    let path = || path.to_owned();
    let text = match BackendUrl::read_text(&path(), FILE_BYTES) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(PeerKeyError::Malformed { path: path() });
        }
        Err(source) => return Err(PeerKeyError::Unreadable { path: path(), source }),
    };

    let text = BackendUrl::plain(&text);
    let Some(secret) = text.strip_prefix(KIND) else {
        let is_shared = Key::from_text(text).is_ok();
        let path = path();
        return Err(if is_shared {
            PeerKeyError::Shared { path }
        } else {
            PeerKeyError::Malformed { path }
        });
    };

    let secret =
        Key::from_text(secret).map_err(|_error| PeerKeyError::Malformed { path: path() })?;
    Keypair::ed25519_from_bytes(*secret.bytes())
        .map_err(|_error| PeerKeyError::Malformed { path: path() })
}

/// Creates the file atomically, even if another process does so concurrently.
fn write_new(path: &Path, text: &str) -> io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.new", std::process::id()));
    let temporary = path.with_file_name(name);

    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(&temporary)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());

    // Unlike a rename, a hard link does not replace an existing key.
    let linked = written.and_then(|()| match fs::hard_link(&temporary, path) {
        // Another process created the file first, so use its key.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::Unsupported => fs::rename(&temporary, path),
        linked => linked,
    });

    // The temporary file is already gone if it was renamed.
    drop(fs::remove_file(&temporary));
    linked
}

#[cfg(test)]
mod tests {
    use tempfile::tempdir;

    use super::*;

    #[test]
    fn key_is_created_once_with_owner_only_permissions() {
        let dir = tempdir().unwrap();
        let path = dir.path().join("member.key");
        let first = PeerKey::hold(&path).unwrap();
        #[cfg(unix)]
        {
            let mode = std::os::unix::fs::PermissionsExt::mode(
                &fs::metadata(&path).unwrap().permissions(),
            );
            assert_eq!(mode & 0o777, 0o600);
        }
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            1,
            "a temporary file was left behind"
        );
        let error = PeerKey::hold(&path).unwrap_err();
        assert!(error.to_string().contains("in use by another member"), "{error}");
        let before = Identity::of(&first.keypair).unwrap();
        drop(first);
        assert_eq!(Identity::of(&PeerKey::hold(&path).unwrap().keypair), Ok(before));
        assert_eq!(identity(&path).unwrap(), before);
    }

    #[test]
    fn invalid_key_file_is_reported_and_unchanged() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let shared = Key::generate().unwrap().to_text();
        for (content, said) in [
            (shared.as_str(), "a pre-shared cluster key"),
            ("", "does not contain an identity key"),
            ("ed25519:00", "does not contain an identity key"),
        ] {
            fs::write(&file, content).unwrap();
            let error = PeerKey::hold(file.path()).unwrap_err().to_string();
            assert!(error.contains(said), "{error}");
            assert!(!error.contains(&shared), "{error}");
            assert_eq!(fs::read_to_string(&file).unwrap(), content);
        }
        let error = PeerKey::hold(Path::new("no/such/folder/member.key")).unwrap_err().to_string();
        assert!(
            error.starts_with("cannot create the key file no/such/folder/member.key"),
            "{error}"
        );
    }

    #[test]
    fn key_file_with_a_bom_quotes_and_crlf_is_parsed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = generate().unwrap();
        fs::write(&file, &text).unwrap();
        let plain = identity(file.path()).unwrap();
        fs::write(&file, format!("\u{feff}  \"{}\"\r\n", text.trim())).unwrap();
        assert_eq!(identity(file.path()).unwrap(), plain);
    }
}
