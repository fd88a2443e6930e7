//! The local token: a random token in a file that only the current user can read.
//!
//! A member accepts it if no full-access token is configured, and the `pogo` command sends it. A user therefore
//! controls their own members without any set-up, and other users and proxied visitors do not.

use std::{
    fs::DirBuilder,
    io::{self, ErrorKind, Write},
    path::Path,
};

use pogo_backend::user_state_directory;
use tempfile::NamedTempFile;

use super::token::{Token, TokenError};

impl Token {
    /// Returns the current user's local token, and creates it if there is none.
    ///
    /// The token is in `$XDG_STATE_HOME/pogo/token`, which defaults to `~/.local/state/pogo/token`. If no full-access
    /// token is configured, the user's members accept this one from clients on loopback.
    ///
    /// # Errors
    /// Returns [`TokenError`] if the file cannot be created or read, or if another user has access to it.
    pub fn local() -> Result<Self, TokenError> {
        read_or_create(&user_state_directory().ok_or(TokenError::NoHome)?)
    }
}

fn read_or_create(directory: &Path) -> Result<Token, TokenError> {
    let path = directory.join("token");
    if !path.exists() {
        create(directory, &path)
            .map_err(|source| TokenError::Unwritable { path: path.clone(), source })?;
    }

    #[cfg(unix)]
    check_private(&path)?;
    Token::read_file(&path)
}

/// Creates the file in one step, so that processes that start together agree on one complete token.
fn create(directory: &Path, path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(directory)?;

    // Only its owner has access to a temporary file.
    let mut file = NamedTempFile::new_in(directory)?;
    writeln!(file, "{}", Token::generate()?.expose())?;
    file.as_file().sync_all()?;

    match file.persist_noclobber(path) {
        Err(failure) if failure.error.kind() != ErrorKind::AlreadyExists => Err(failure.error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Refuses a file that another user can read or write, for example because `sudo` has kept that user's `HOME`.
#[cfg(unix)]
fn check_private(path: &Path) -> Result<(), TokenError> {
    use std::os::unix::fs::MetadataExt;

    let metadata = path
        .metadata()
        .map_err(|source| TokenError::Unreadable { path: path.to_owned(), source })?;
    let is_ours = metadata.uid() == rustix::process::geteuid().as_raw();
    let is_shared = metadata.mode() & 0o077 != 0;
    if is_ours && !is_shared { Ok(()) } else { Err(TokenError::Exposed { path: path.to_owned() }) }
}

#[cfg(test)]
mod tests {
    use std::{fs, thread};

    use super::*;

    #[test]
    fn processes_that_start_together_agree_on_one_token() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("state/pogo");

        let tokens = thread::scope(|scope| {
            let racers = [(); 8].map(|()| scope.spawn(|| read_or_create(&directory).unwrap()));
            racers.map(|racer| racer.join().unwrap())
        });

        let stored = read_or_create(&directory).unwrap();
        assert!(tokens.iter().all(|token| *token == stored));
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
        assert_ne!(read_or_create(home.path()).unwrap(), stored);
    }

    #[cfg(unix)]
    #[test]
    fn file_that_other_users_can_read_is_refused() {
        use std::os::unix::fs::PermissionsExt;

        let directory = tempfile::tempdir().unwrap();
        read_or_create(directory.path()).unwrap();
        let readable = fs::Permissions::from_mode(0o644);
        fs::set_permissions(directory.path().join("token"), readable).unwrap();

        let error = read_or_create(directory.path()).unwrap_err();
        assert!(matches!(error, TokenError::Exposed { .. }), "{error}");
    }

    #[test]
    fn error_names_a_file_that_cannot_be_created() {
        let file = NamedTempFile::new().unwrap();
        let error = read_or_create(file.path()).unwrap_err().to_string();
        assert!(error.contains(file.path().to_str().unwrap()), "{error}");
    }
}
