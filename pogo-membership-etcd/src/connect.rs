//! A connection to one server of the cluster.
//!
//! The client can spread requests over several servers by itself, but then one request may overtake
//! another and a dead server goes on getting its share. So each connection is to one server, and a
//! broken one is replaced by one to the next.

use std::time::Duration;

use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, GetOptions, GetResponse, KeyValue, KvClient,
    ResponseHeader, Txn, TxnOp, TxnOpResponse,
};
use pogo_core::membership::MembershipError;
use tokio::time::timeout;

use crate::{
    LOG,
    config::{EtcdConfig, options as tls_options},
    error::{Intent, Meaning, unavailable},
};

/// A page of a snapshot may be large: records have up to a mebibyte.
const LARGEST_ANSWER: usize = 512 * 1024 * 1024;
/// From these versions on no event is lost to a watcher that lags behind a compaction (etcd issue 17529).
const TELLS_ALL: [(u32, u32, u32); 2] = [(3, 4, 31), (3, 5, 13)];

/// A client of one server, which has answered.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) kv: KvClient,
    /// Which of the endpoints it leads to.
    pub(crate) index: usize,
    /// The term of the leader when it was opened.
    pub(crate) term: u64,
    /// Whether the server may leave out events.
    pub(crate) may_skip: bool,
    user: Option<String>,
    patience: Duration,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection")
            .field("index", &self.index)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl Connection {
    /// Connects to the first server, from the `from`th on, that answers a read of `key`.
    pub(crate) async fn open(
        config: &EtcdConfig,
        from: usize,
        key: &str,
    ) -> Result<(Self, GetResponse), MembershipError> {
        let count = config.endpoints.len();
        let mut failed = None;
        let endpoints = config.endpoints.iter().enumerate().cycle().skip(from % count);
        for (index, endpoint) in endpoints.take(count) {
            match Self::open_one(config, index, endpoint, key).await {
                Ok(opened) => return Ok(opened),
                // What one server knows of users the others know, too.
                Err(error @ MembershipError::Denied { .. }) => return Err(error),
                Err(error) => {
                    tracing::debug!(target: LOG, endpoint, %error, "no connection");
                    failed = Some(error);
                }
            }
        }
        Err(failed.unwrap_or_else(|| unavailable("no endpoint")))
    }

    async fn open_one(
        config: &EtcdConfig,
        index: usize,
        endpoint: &str,
        key: &str,
    ) -> Result<(Self, GetResponse), MembershipError> {
        let patience = config.patience();
        let mut options = ConnectOptions::new()
            .with_connect_timeout(patience)
            .with_require_leader(true)
            .with_auto_token_refresh(!pogo_core::mutant::planted("login is not renewed"));
        if let Some((user, password)) = &config.credentials {
            options = options.with_user(user, password);
        }
        let mut scheme = "http";
        if let Some(tls) = &config.tls {
            options = options.with_tls(tls_options(tls));
            scheme = "https";
        }
        let user = config.credentials.as_ref().map(|(user, _)| user.clone());
        let url = format!("{scheme}://{endpoint}");
        let at = |error: MembershipError| {
            if let MembershipError::Unavailable { reason, .. } = error {
                return unavailable(format!("{endpoint}: {reason}"));
            }
            error
        };
        let opening = async {
            let client = Client::connect([url], Some(options)).await?;
            let kv = client.kv_client().max_decoding_message_size(LARGEST_ANSWER);
            // Nothing is connected before the first request; a linearizable read needs a leader.
            let answer = kv.clone().get(key, None).await?;
            // From 3.5.28 on some servers do not tell their version to everybody.
            let status = client.maintenance_client().status().await;
            let may_skip = status.is_ok_and(|status| may_skip(status.version()));
            Ok((client, kv, answer, may_skip))
        };
        // Logging in and reading.
        match timeout(patience * 2, opening).await {
            Ok(Ok((client, kv, answer, may_skip))) => {
                let term = term(answer.header());
                Ok((Self { client, kv, index, term, may_skip, user, patience }, answer))
            }
            Ok(Err(error)) => {
                Err(at(Meaning::of(&error, user.as_deref()).into_error(Intent::Read, 0)))
            }
            Err(_late) => Err(at(unavailable(format!("no answer within {:?}", patience * 2)))),
        }
    }

    pub(crate) fn meaning(&self, error: &etcd_client::Error) -> Meaning {
        Meaning::of(error, self.user.as_deref())
    }

    /// Waits for an answer no longer than a request may take.
    pub(crate) async fn answer<T>(
        &self,
        request: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, Meaning> {
        match timeout(self.patience, request).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(self.meaning(&error)),
            Err(_late) => Err(Meaning::Late(self.patience)),
        }
    }

    /// Reads keys as the servers agree on them.
    pub(crate) async fn get(
        &self,
        key: impl Into<Vec<u8>>,
        options: Option<GetOptions>,
    ) -> Result<GetResponse, Meaning> {
        let mut kv = self.kv.clone();
        self.answer(kv.get(key, options)).await
    }

    /// Reads keys as what all servers have agreed on. A read alone may be stale where a server was paused
    /// (etcd issue 20418); what may write is agreed on first, and this writes nothing.
    pub(crate) async fn get_agreed(
        &self,
        keys: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<Agreed, Meaning> {
        let keys: Vec<Vec<u8>> = keys.into_iter().collect();
        let first = keys.first().cloned().unwrap_or_default();
        let never = Compare::version(first.clone(), CompareOp::Less, 0);
        let reads: Vec<TxnOp> = keys.into_iter().map(|key| TxnOp::get(key, None)).collect();
        let txn = Txn::new().when([never]).and_then([TxnOp::delete(first, None)]).or_else(reads);
        let mut kv = self.kv.clone();
        let answer = self.answer(kv.txn(txn)).await?;
        let found = |answer: TxnOpResponse| match answer {
            TxnOpResponse::Get(there) => there.kvs().first().cloned(),
            TxnOpResponse::Put(_) | TxnOpResponse::Delete(_) | TxnOpResponse::Txn(_) => None,
        };
        Ok(Agreed {
            cluster: answer.header().map_or(0, ResponseHeader::cluster_id),
            revision: revision(answer.header()),
            found: answer.op_responses().into_iter().map(found).collect(),
        })
    }
}

/// What stood at keys, as all servers have agreed on.
#[derive(Debug)]
pub(crate) struct Agreed {
    /// The id of the servers.
    pub(crate) cluster: u64,
    pub(crate) revision: i64,
    /// In the order of the keys.
    pub(crate) found: Vec<Option<KeyValue>>,
}

/// Whether a server of this version may leave out events.
fn may_skip(version: &str) -> bool {
    let mut parts = version.split(['.', '-', '+']);
    let mut part = || parts.next().and_then(|part| part.parse::<u32>().ok());
    let (Some(major), Some(minor), Some(patch)) = (part(), part(), part()) else { return false };
    let version = (major, minor, patch);
    let same = TELLS_ALL.iter().find(|it| (it.0, it.1) == (major, minor));
    same.map_or(version < TELLS_ALL[0], |least| version < *least)
}

/// The term of the leader, as far as the server that answered has applied its changes.
pub(crate) fn term(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, ResponseHeader::raft_term)
}

/// The revision that an answer tells of.
pub(crate) fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, ResponseHeader::revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_that_lose_events_are_known_by_their_version() {
        for (version, may) in [
            ("3.3.27", true),
            ("3.4.23", true),
            ("3.4.31", false),
            ("3.5.12", true),
            ("3.5.13", false),
            ("3.5.13-rc.1", false),
            ("3.6.0", false),
            ("4.0.0", false),
            ("", false),
        ] {
            assert_eq!(may_skip(version), may, "{version}");
        }
    }
}
