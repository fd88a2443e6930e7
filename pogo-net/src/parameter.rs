//! URL parameters that gossip and calls over a store have in common.

use pogo_backend::{BackendError, BackendUrl};

/// A parameter that has two names, as the URL gives it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Parameter {
    /// The name that the URL uses, for error messages.
    pub name: &'static str,
    /// The decoded value.
    pub value: String,
}

impl Parameter {
    /// Removes and returns the parameter that has either of `names`.
    ///
    /// # Errors
    /// Returns [`BackendError::Setting`] if `url` has both names.
    pub fn take(
        url: &mut BackendUrl,
        names: [&'static str; 2],
    ) -> Result<Option<Self>, BackendError> {
        Self::take_with(url, names, BackendUrl::take)
    }

    /// Like [`take`](Self::take), for the [path](BackendUrl::take_path) of a file.
    ///
    /// # Errors
    /// Fails in the same case.
    pub fn take_path(
        url: &mut BackendUrl,
        names: [&'static str; 2],
    ) -> Result<Option<Self>, BackendError> {
        Self::take_with(url, names, BackendUrl::take_path)
    }

    fn take_with(
        url: &mut BackendUrl,
        names: [&'static str; 2],
        take: fn(&mut BackendUrl, &'static str) -> Option<String>,
    ) -> Result<Option<Self>, BackendError> {
        match names.map(|name| take(url, name).map(|value| Self { name, value })) {
            [Some(one), Some(other)] => {
                let reason = format!(
                    "`{}` and `{}` are the same setting: give only one",
                    one.name, other.name
                );
                Err(BackendError::setting(url.scheme(), &reason))
            }
            [one, other] => Ok(one.or(other)),
        }
    }
}

/// Removes the parameter `name`, with which a URL for 0.8.0 turns off a handshake without forward secrecy.
///
/// Members never use that handshake, so the value has no effect.
///
/// # Errors
/// Returns [`BackendError::Setting`] unless the value is `yes` or `no`.
pub fn skip_handshake_choice(url: &mut BackendUrl, name: &'static str) -> Result<(), BackendError> {
    url.choice(name, &[("yes", ()), ("no", ())]).map(drop)
}
