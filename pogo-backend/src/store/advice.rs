//! Advice about the settings of a store.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use pogo_core::membership::{MembershipError, MissingSetting};

/// Returns the settings that a store lacks. `read_epoch` is `None` if the URL has `new=yes`.
pub async fn missing_settings(
    read_epoch: Option<impl Future<Output = Result<Option<u64>, MembershipError>>>,
    has_calls: bool,
) -> Vec<MissingSetting> {
    let mut missing = Vec::new();

    if let Some(read_epoch) = read_epoch {
        match read_epoch.await {
            Ok(None) => missing.push(MissingSetting::Epoch),
            Err(error) if !error.is_retryable() => missing.push(MissingSetting::Join(error)),
            Ok(Some(_)) | Err(_) => {}
        }
    }

    missing.extend((!has_calls).then_some(MissingSetting::Calls));
    missing
}

/// Suggests other TLS settings until a connection has succeeded. Clones share that state.
///
/// A server with other TLS settings closes the connection, but so does one that stops, or a proxy in front of it.
#[derive(Debug, Clone, Default)]
pub struct TlsAdvice {
    has_connected: Arc<AtomicBool>,
}

impl TlsAdvice {
    /// Passes on the result of an attempt to connect.
    ///
    /// # Errors
    /// Returns the error of `result`, with the `advice` for its reason if no attempt has succeeded yet.
    pub fn add_to<T>(
        &self,
        mut result: Result<T, MembershipError>,
        advice: impl FnOnce(&str) -> Option<&'static str>,
    ) -> Result<T, MembershipError> {
        let has_connected = self.has_connected.fetch_or(result.is_ok(), Ordering::Relaxed);

        if !has_connected
            && let Err(MembershipError::Unavailable { reason, .. }) = &mut result
            && let Some(advice) = advice(reason)
        {
            *reason = format!("{reason}; {advice}");
        }

        result
    }
}
