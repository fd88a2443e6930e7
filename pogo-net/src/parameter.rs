//! URL parameters that have a name common to all backends, and an older one.

use pogo_core::backend::{BackendError, BackendUrl};

/// A parameter as the URL gives it.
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
        match names.map(|name| url.take(name).map(|value| Self { name, value })) {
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
