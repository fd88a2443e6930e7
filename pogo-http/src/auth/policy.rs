//! Decides which access a client has. Every way to serve the API uses this one rule.

use std::net::SocketAddr;

use axum::http::{
    HeaderMap, HeaderValue, StatusCode,
    header::{AUTHORIZATION, HOST},
};
use pogo_backend::Waiver;

use super::{
    Access, is_loopback_host,
    token::{Token, Tokens},
};
use crate::{LOG, error::ApiError};

/// Headers that show that a reverse proxy sent the request on behalf of another client.
const PROXY_HEADERS: [&str; 4] = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];

/// What a request shows about its sender.
#[derive(Debug, Clone)]
pub(super) struct Client {
    authorization: Option<HeaderValue>,
    /// Whether the request appears to come directly from loopback. A proxy that adds no header looks the same, so
    /// this grants nothing by itself.
    seems_local: bool,
}

impl Client {
    pub(super) fn of(peer: Option<SocketAddr>, headers: &HeaderMap) -> Self {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let seems_local = peer.is_some_and(|peer| peer.ip().to_canonical().is_loopback())
            && is_loopback_host(host)
            && !PROXY_HEADERS.iter().any(|name| headers.contains_key(*name));
        Self { authorization: headers.get(AUTHORIZATION).cloned(), seems_local }
    }

    fn has(&self, token: &Token) -> bool {
        token.is_in(self.authorization.as_ref())
    }
}

/// The clients that have full access.
#[derive(Debug, Clone, PartialEq, Eq)]
enum FullAccess {
    /// Any client that has the configured token.
    Configured(Token),
    /// Local clients that have the user's [local token](Token::local).
    LocalToken(Token),
    /// Every local client, because the operator has waived the token.
    LocalClients,
    /// No client, because no token could be loaded.
    Closed,
}

/// The credentials that the API accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Policy {
    full: FullAccess,
    read: Option<Token>,
}

impl Policy {
    /// Completes `tokens` from the environment and the local token. If that fails, the error is logged, and the
    /// policy grants no full access.
    pub(super) fn load(tokens: Tokens) -> Self {
        let Tokens { all, read } = match tokens.or_from_environment() {
            Ok(tokens) => tokens,
            Err(error) => {
                tracing::error!(target: LOG, %error, "the HTTP API serves only its probes");
                return Self { full: FullAccess::Closed, read: None };
            }
        };

        let full = all.map_or_else(default_full_access, FullAccess::Configured);
        Self { full, read }
    }

    /// Returns the access that `client` has, if any.
    pub(super) fn access_of(&self, client: &Client) -> Option<Access> {
        let has_full_token = match &self.full {
            FullAccess::Configured(token) => client.has(token),
            FullAccess::LocalToken(token) => client.seems_local && client.has(token),
            FullAccess::LocalClients | FullAccess::Closed => false,
        };

        if has_full_token {
            Some(Access::All)
        } else if self.read.as_ref().is_some_and(|token| client.has(token)) {
            Some(Access::Read)
        } else {
            (self.full == FullAccess::LocalClients && client.seems_local).then_some(Access::All)
        }
    }

    /// Returns whether some token would give `client` access, so that the dashboard should ask for one.
    pub(super) const fn has_token_for(&self, client: &Client) -> bool {
        self.read.is_some()
            || match self.full {
                FullAccess::Configured(_) => true,
                FullAccess::LocalToken(_) => client.seems_local,
                FullAccess::LocalClients | FullAccess::Closed => false,
            }
    }

    /// Returns the error for a client that has no access.
    pub(super) fn refusal(&self, client: &Client) -> ApiError {
        if self.has_token_for(client) {
            let error = match (&client.authorization, &self.full) {
                (Some(_), _) => "invalid bearer token",
                (None, FullAccess::LocalToken(_)) => {
                    "a token is needed: send `Authorization: Bearer TOKEN`. By default, the token is in \
                     pogo/token under XDG_STATE_HOME or ~/.local/state of the user who runs the member"
                }
                (None, _) => "a token is needed: send `Authorization: Bearer TOKEN`",
            };
            return ApiError::new(StatusCode::UNAUTHORIZED, "unauthorized", error);
        }

        if self.full == FullAccess::Closed {
            let error = "the member could not load a token, so it serves only its probes: see its log, \
                         or start it with POGO_HTTP_TOKEN";
            return ApiError::new(StatusCode::FORBIDDEN, "no_token", error);
        }

        let error = "only direct requests to localhost are served, because no token is configured: start \
                     the member with POGO_HTTP_TOKEN";
        ApiError::new(StatusCode::FORBIDDEN, "local_only", error)
    }

    /// Returns the full-access token that the member at `peer` may accept.
    pub(crate) fn token_for_peer(&self, peer: SocketAddr) -> Option<&Token> {
        match &self.full {
            FullAccess::Configured(token) => Some(token),
            FullAccess::LocalToken(token) => peer.ip().is_loopback().then_some(token),
            FullAccess::LocalClients | FullAccess::Closed => None,
        }
    }
}

/// Returns who has full access if no token is configured for that.
fn default_full_access() -> FullAccess {
    if Waiver::LocalClients.is_given() {
        return FullAccess::LocalClients;
    }

    match Token::local() {
        Ok(token) => FullAccess::LocalToken(token),
        Err(error) => {
            tracing::warn!(
                target: LOG,
                %error,
                "the HTTP API has no full-access token: set POGO_HTTP_TOKEN to use it"
            );
            FullAccess::Closed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: &str = "127.0.0.1:1";
    const REMOTE: &str = "192.0.2.1:1";

    fn token(text: &str) -> Token {
        Token::new(text.to_owned()).unwrap()
    }

    fn client(peer: &str, token: Option<&str>) -> Client {
        let mut headers = HeaderMap::from_iter([(HOST, HeaderValue::from_static("localhost"))]);
        if let Some(token) = token {
            headers.insert(AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
        }
        Client::of(peer.parse().ok(), &headers)
    }

    #[test]
    fn only_the_waiver_grants_access_without_a_token() {
        use Access::{All, Read};

        // The columns: a local client without and with the token, and a remote client without and with it.
        for (full, expected) in [
            (FullAccess::Configured(token("t")), [None, Some(All), None, Some(All)]),
            (FullAccess::LocalToken(token("t")), [None, Some(All), None, None]),
            (FullAccess::LocalClients, [Some(All), Some(All), None, None]),
            (FullAccess::Closed, [None; 4]),
        ] {
            let policy = Policy { full, read: Some(token("read")) };
            let clients = [(LOCAL, None), (LOCAL, Some("t")), (REMOTE, None), (REMOTE, Some("t"))];

            let granted = clients.map(|(peer, token)| policy.access_of(&client(peer, token)));
            assert_eq!(granted, expected, "{policy:?}");
            for peer in [LOCAL, REMOTE] {
                assert_eq!(policy.access_of(&client(peer, Some("read"))), Some(Read), "{policy:?}");
            }
        }
    }

    #[test]
    fn local_token_is_never_sent_to_another_machine() {
        let policy = Policy { full: FullAccess::LocalToken(token("t")), read: Some(token("read")) };
        assert_eq!(policy.token_for_peer(LOCAL.parse().unwrap()), Some(&token("t")));
        assert_eq!(policy.token_for_peer(REMOTE.parse().unwrap()), None);
    }
}
