//! `pogo keygen` and `pogo peer-id`: cluster keys and libp2p identities.

use std::{
    fs::OpenOptions,
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use pogo::{
    error::BackendError,
    gossip::key::{Key, KeyError},
};

/// Generates a pre-shared key for a cluster.
///
/// Reference the key file in every member's backend URL, as in `gossip://0.0.0.0:7946?key=pogo.key`
/// or `libp2p://0.0.0.0:7947?psk=pogo.key`. Anyone with the key can join. --out creates a file that
/// only you can read, and never overwrites an existing file.
///
/// Members reload the file, which may hold several keys. To rotate a key, finish each step on all
/// members before the next: append the new key, move it to the top, and remove the old key.
#[derive(Debug, Clone, Args)]
pub(crate) struct KeygenArgs {
    /// Write the key into this new file instead of to standard output
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Generate one member's libp2p identity key for `key=FILE` (members also create it if missing)
    #[arg(long)]
    pub libp2p: bool,
}

/// Prints a member's libp2p peer id, for use in allow-lists.
///
/// Pass the file that the member's backend URL references as `key`.
#[derive(Debug, Clone, Args)]
pub(crate) struct PeerIdArgs {
    /// The member's key file
    #[arg(value_name = "FILE")]
    pub key: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// An error from generating, writing or reading a key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeygenError {
    /// Generating the key failed.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The output file already exists.
    #[error("{} already exists: choose another path, or move the existing file", .0.display())]
    Exists(PathBuf),
    /// Writing the key file failed.
    #[error("{}: {source}", path.display())]
    Write {
        /// The path of the file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Generating or reading a libp2p identity key failed.
    #[cfg(feature = "libp2p")]
    #[error(transparent)]
    Peer(#[from] pogo::libp2p::key::PeerKeyError),
    /// This build does not include libp2p.
    #[error(transparent)]
    NotBuiltIn(#[from] BackendError),
    /// Writing to stdout failed.
    #[error(transparent)]
    Print(#[from] io::Error),
}

impl KeygenError {
    /// Returns whether this is a usage error, such as an invalid option or input file.
    pub(crate) const fn is_usage(&self) -> bool {
        matches!(self, Self::Exists(_) | Self::NotBuiltIn(_))
    }
}

/// Generates a key and writes it to `--out` or stdout.
///
/// # Errors
/// Fails if the key cannot be generated or written. An existing file is never overwritten.
pub(crate) fn run(args: &KeygenArgs) -> Result<(), KeygenError> {
    let text = if args.libp2p { of_peer()? } else { Key::generate()?.to_text() + "\n" };
    let Some(path) = &args.out else { return Ok(io::stdout().write_all(text.as_bytes())?) };
    write_new(path, &text).map_err(|error| {
        if error.kind() == io::ErrorKind::AlreadyExists {
            KeygenError::Exists(path.clone())
        } else {
            KeygenError::Write { path: path.clone(), source: error }
        }
    })
}

/// Prints the peer id of a libp2p key file.
///
/// # Errors
/// Fails if the file is unreadable or is not a libp2p key.
pub(crate) fn peer_id(args: &PeerIdArgs) -> Result<(), KeygenError> {
    let id = id_of(&args.key)?;
    let text = if args.json { serde_json::json!({ "peer_id": id }).to_string() } else { id };
    Ok(writeln!(io::stdout(), "{text}")?)
}

#[cfg(feature = "libp2p")]
fn of_peer() -> Result<String, KeygenError> {
    Ok(pogo::libp2p::key::generate()?)
}

#[cfg(feature = "libp2p")]
fn id_of(file: &Path) -> Result<String, KeygenError> {
    Ok(pogo::libp2p::key::identity(file)?.to_string())
}

#[cfg(not(feature = "libp2p"))]
fn of_peer() -> Result<String, KeygenError> {
    Err(not_built_in())
}

#[cfg(not(feature = "libp2p"))]
fn id_of(_file: &Path) -> Result<String, KeygenError> {
    Err(not_built_in())
}

#[cfg(not(feature = "libp2p"))]
fn not_built_in() -> KeygenError {
    BackendError::NotBuiltIn { scheme: "libp2p".to_owned(), feature: "libp2p" }.into()
}

fn write_new(path: &Path, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(path)?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all())
}
