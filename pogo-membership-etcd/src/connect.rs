//! A connection to a single etcd server.
//!
//! The client's load balancing is not used, because it can reorder requests and keeps sending them
//! to dead servers. A broken connection is replaced by one to the next endpoint.

use std::time::Duration;

use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, GetOptions, GetResponse, KeyValue, KvClient,
    ResponseHeader, Txn, TxnOp, TxnOpResponse, WatchOptions,
};
use pogo_core::membership::MembershipError;
use tokio::time::timeout;

use crate::{
    LOG,
    config::{EtcdConfig, options as tls_options},
    error::{Failure, Intent, misconfigured, tls_advice, unavailable},
    login::Purpose,
};

/// Maximum response size in bytes. A snapshot page holds many records of up to 1 MiB each.
const MAX_RESPONSE_BYTES: usize = 512 * 1024 * 1024;
/// The silence after which a connection with an open stream is checked with an HTTP/2 ping.
/// By default, etcd closes a connection that sends pings less than 5 s apart.
const PING_AFTER: Duration = Duration::from_secs(10);
/// The first versions that do not drop events for a watcher that lags behind a compaction (etcd
/// issue 17529).
const WATCH_FIXED_IN: &[Version] = &[(3, 4, 31), (3, 5, 13)];
/// The first versions in which a replaced leader confirms no read (etcd issue 20418).
const READS_FIXED_IN: &[Version] = &[(3, 4, 42), (3, 5, 28), (3, 6, 9)];
const UNSUPPORTED_ENDPOINT: &str = "is `etcd grpc-proxy` or older than etcd 3.4, which Pogo does not support: list the \
     servers themselves, or use a TCP proxy such as `etcd gateway`";

type Version = (u32, u32, u32);

/// Whether a server's linearizable reads are always current.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reads {
    Current,
    /// The version may have the bug, but the server is alone, so no other leader can replace it.
    CurrentWhileAlone,
    /// Each read must follow a [barrier](Connection::catch_up).
    MayBeStale,
}

/// An established connection to one server.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) kv: KvClient,
    /// The server's index in the endpoint list.
    pub(crate) index: usize,
    /// The Raft term when the connection was opened.
    pub(crate) term: u64,
    /// Whether this server version may silently drop watch events.
    pub(crate) may_skip: bool,
    reads: Reads,
    /// A key that the user may write, and that never exists.
    barrier_key: String,
    user: Option<String>,
    request_timeout: Duration,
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
    /// Tries the endpoints in turn, starting at index `from`, and returns the first that can read
    /// `key`.
    pub(crate) async fn open(
        config: &EtcdConfig,
        from: usize,
        key: &str,
    ) -> Result<(Self, GetResponse), MembershipError> {
        let count = config.endpoints.len();
        let mut failed = None;
        let endpoints = config.endpoints.iter().enumerate().cycle().skip(from % count);

        for (index, endpoint) in endpoints.take(count) {
            let opened = Box::pin(Self::open_one(config, index, key, Purpose::Session)).await;
            match config.tls_advice.add_to(opened, tls_advice) {
                Ok(opened) => return Ok(opened),
                // All servers share the same users, so trying another would not help.
                Err(error @ MembershipError::Denied { .. }) => return Err(error),
                Err(error) => {
                    tracing::debug!(target: LOG, endpoint, %error, "cannot connect");
                    failed = Some(error);
                }
            }
        }

        Err(failed.unwrap_or_else(|| unavailable("no endpoint")))
    }

    /// Opens a further connection to the same endpoint, for data that must not delay lease renewals.
    pub(crate) async fn another(
        &self,
        config: &EtcdConfig,
        key: &str,
        purpose: Purpose,
    ) -> Result<Self, MembershipError> {
        Ok(Box::pin(Self::open_one(config, self.index, key, purpose)).await?.0)
    }

    async fn open_one(
        config: &EtcdConfig,
        index: usize,
        key: &str,
        purpose: Purpose,
    ) -> Result<(Self, GetResponse), MembershipError> {
        let endpoint = config.endpoints.get(index).ok_or_else(|| unavailable("no endpoint"))?;
        let request_timeout = config.request_timeout();
        let options = options(config, purpose).await;
        let user = config.credentials.as_ref().map(|login| login.last().0);
        let url = format!("{}://{endpoint}", if config.tls.is_some() { "https" } else { "http" });

        let at = |failure: Failure| {
            let error = failure.into_error(Intent::Read, 0);
            if let MembershipError::Unavailable { reason, .. } = error {
                return unavailable(format!("{endpoint}: {reason}"));
            }
            error
        };

        let connect = Box::pin(connect(url, options, user.clone()));
        // Allow for two round trips: the handshake and a request.
        let within = request_timeout * 2;
        let late = |_elapsed| at(Failure::TimedOut(within));

        let mut login = None;
        let client = if user.is_some() {
            let client =
                login.insert(config.logins.resume_or_start((index, purpose), connect)).client();
            match purpose {
                // A timeout would also discard the session's connection, whose renewals detect a dead server.
                Purpose::Feed => client.await,
                Purpose::Session | Purpose::Bulk => timeout(within, client).await.map_err(late)?,
            }
        } else {
            connect.await
        };
        let client = client.map_err(at)?;

        // A fast login is cheap to repeat, and the next attempt is safer on a new connection.
        if let Some(login) = login.as_ref().filter(|login| login.age() < request_timeout) {
            config.logins.remove(login);
        }

        let kv = client.kv_client().max_decoding_message_size(MAX_RESPONSE_BYTES);
        let checked = timeout(within, Box::pin(inspect(&client, key))).await.map_err(late)?;
        if let Some(login) = login.as_ref().filter(|_| checked.is_err()) {
            config.logins.remove(login);
        }

        let Inspection { response, may_skip, reads, is_proxy } =
            checked.map_err(|error| at(Failure::of(&error, user.as_deref())))?;
        if is_proxy {
            return Err(misconfigured(format!("{endpoint} {UNSUPPORTED_ENDPOINT}")));
        }

        let term = term(response.header());
        let barrier_key = format!("{key}\0");
        let connection =
            Self { client, kv, index, term, may_skip, reads, barrier_key, user, request_timeout };
        Ok((connection, response))
    }

    pub(crate) fn failure(&self, error: &etcd_client::Error) -> Failure {
        // The password was valid when this connection opened. The next one reads the file again.
        if error.to_string().contains("authentication failed") {
            return Failure::Broken("the password has changed; logging in again".to_owned());
        }
        Failure::of(error, self.user.as_deref())
    }

    /// Awaits a request with the request timeout, and classifies any error.
    pub(crate) async fn with_timeout<T>(
        &self,
        request: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, Failure> {
        match timeout(self.request_timeout, request).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(self.failure(&error)),
            Err(_late) => Err(Failure::TimedOut(self.request_timeout)),
        }
    }

    /// Makes sure that the next read finds every write that has been acknowledged so far.
    ///
    /// In some versions, a leader that has been replaced can take late heartbeat responses for a confirmation of a newer read
    /// (etcd issue 20418). This then sends a *barrier* through the Raft log, and the server responds once it has applied all earlier
    /// entries. The barrier deletes a missing key, which creates no revision and also succeeds on a full store.
    pub(crate) async fn catch_up(&self) -> Result<(), Failure> {
        if self.reads == Reads::MayBeStale {
            let mut kv = self.kv.clone();
            self.with_timeout(Box::pin(kv.delete(self.barrier_key.as_str(), None))).await?;
        }
        Ok(())
    }

    /// Returns whether this connection omits barriers because its server was alone, and that has changed.
    pub(crate) async fn has_cluster_grown(&self) -> bool {
        self.reads == Reads::CurrentWhileAlone
            && self.with_timeout(is_alone(&self.client)).await.is_ok_and(|is_alone| !is_alone)
    }

    /// Performs a linearizable read.
    pub(crate) async fn get(
        &self,
        key: impl Into<Vec<u8>>,
        options: Option<GetOptions>,
    ) -> Result<GetResponse, Failure> {
        self.catch_up().await?;

        let mut kv = self.kv.clone();
        self.with_timeout(kv.get(key, options)).await
    }

    /// Reads keys through the Raft log. A transaction with a write branch always goes through
    /// consensus, so this adds one that never executes.
    pub(crate) async fn get_via_consensus(
        &self,
        keys: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<ConsensusRead, Failure> {
        let keys: Vec<Vec<u8>> = keys.into_iter().collect();
        let first = keys.first().cloned().unwrap_or_default();
        let never = Compare::version(first.clone(), CompareOp::Less, 0);
        let reads: Vec<TxnOp> = keys.into_iter().map(|key| TxnOp::get(key, None)).collect();
        let txn = Txn::new().when([never]).and_then([TxnOp::delete(first, None)]).or_else(reads);

        let mut kv = self.kv.clone();
        let response = self.with_timeout(kv.txn(txn)).await?;

        Ok(ConsensusRead {
            cluster: response.header().map_or(0, ResponseHeader::cluster_id),
            revision: revision(response.header()),
            found: response.op_responses().into_iter().map(found).collect(),
        })
    }
}

/// Returns the client's options, with the current content of the password and TLS files.
async fn options(config: &EtcdConfig, purpose: Purpose) -> ConnectOptions {
    let mut options = ConnectOptions::new()
        .with_connect_timeout(config.request_timeout())
        .with_require_leader(true)
        .with_auto_token_refresh(!pogo_core::mutant::is_mutated("login is not renewed"));

    if purpose != Purpose::Session {
        options = options
            .with_keep_alive(PING_AFTER, config.request_timeout())
            .with_keep_alive_while_idle(false);
    } else if config.credentials.is_some() {
        // Pings distinguish a slow login from a dead connection.
        options = options.with_keep_alive(PING_AFTER, PING_AFTER).with_keep_alive_while_idle(false);
    }

    if let Some(login) = &config.credentials {
        let (user, password) = login.reload().await;
        options = options.with_user(user, password);
    }
    if let Some(tls) = &config.tls {
        options = options.with_tls(tls_options(&tls.reload().await));
    }
    options
}

/// Creates a client and logs in. Without a user, this sends nothing.
async fn connect(
    url: String,
    options: ConnectOptions,
    user: Option<String>,
) -> Result<Client, Failure> {
    Client::connect([url], Some(options))
        .await
        .map_err(|error| Failure::of(&error, user.as_deref()))
}

/// The responses to a connection's first requests.
struct Inspection {
    response: GetResponse,
    may_skip: bool,
    reads: Reads,
    is_proxy: bool,
}

async fn inspect(client: &Client, key: &str) -> Result<Inspection, etcd_client::Error> {
    // The client connects lazily. A linearizable read also checks that there is a leader.
    let response = client.kv_client().get(key, None).await?;

    // Since 3.5.28, a server may deny the status request to unprivileged users.
    let mut maintenance = client.maintenance_client();
    let (status, is_proxy) =
        tokio::join!(maintenance.status(), Box::pin(is_grpc_proxy(client, key)));

    let version = status.ok().and_then(|status| parse_version(status.version()));
    let may_skip = version.is_some_and(|version| is_before(version, WATCH_FIXED_IN));

    let reads = if version.is_some_and(|version| !is_before(version, READS_FIXED_IN)) {
        Reads::Current
    } else if Box::pin(is_alone(client)).await.unwrap_or(false) {
        Reads::CurrentWhileAlone
    } else {
        Reads::MayBeStale
    };
    Ok(Inspection { response, may_skip, reads, is_proxy: is_proxy? })
}

/// Returns whether the server is the only one in its cluster.
async fn is_alone(client: &Client) -> Result<bool, etcd_client::Error> {
    Ok(client.cluster_client().member_list().await?.members().len() == 1)
}

/// The result of a read through the Raft log.
#[derive(Debug)]
pub(crate) struct ConsensusRead {
    /// The etcd cluster id.
    pub(crate) cluster: u64,
    pub(crate) revision: i64,
    /// One entry per requested key, in order.
    pub(crate) found: Vec<Option<KeyValue>>,
}

/// Returns whether the endpoint is `etcd grpc-proxy`, which unlike a server ignores the requested id of a watch.
///
/// That proxy renews leases on its own schedule and responds with those results. A response can therefore be late, or
/// describe a renewal from before the request, so no deadline can be derived from it (R16).
async fn is_grpc_proxy(client: &Client, key: &str) -> Result<bool, etcd_client::Error> {
    // The proxy numbers a stream's watches from 0.
    const ID: i64 = 1;
    let options = WatchOptions::new().with_watch_id(ID);
    let mut stream = client.watch_client().watch(key, Some(options)).await?;

    let first = stream.message().await?;
    Ok(first.is_some_and(|response| !response.canceled() && response.watch_id() != ID))
}

fn parse_version(version: &str) -> Option<Version> {
    let mut parts = version.split(['.', '-', '+']);
    let mut part = || parts.next().and_then(|part| part.parse::<u32>().ok());
    Some((part()?, part()?, part()?))
}

/// Returns whether `version` lacks a fix. `fixed_in` has the first fixed version of each minor release, in ascending order.
fn is_before(version: Version, fixed_in: &[Version]) -> bool {
    let same = fixed_in.iter().find(|fixed| (fixed.0, fixed.1) == (version.0, version.1));
    same.or_else(|| fixed_in.first()).is_some_and(|fixed| version < *fixed)
}

/// Returns the result of a transaction's read of a single key.
pub(crate) fn found(response: TxnOpResponse) -> Option<KeyValue> {
    let TxnOpResponse::Get(mut stored) = response else { return None };
    stored.take_kvs().pop()
}

/// Returns the Raft term of the last entry that the responding server applied.
pub(crate) fn term(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, ResponseHeader::raft_term)
}

/// Returns the store revision from a response header.
pub(crate) fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, ResponseHeader::revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_versions_with_known_bugs_are_recognized() {
        for (text, may_skip, may_be_stale) in [
            ("3.3.27", true, true),
            ("3.4.23", true, true),
            ("3.4.31", false, true),
            ("3.4.42", false, false),
            ("3.5.12", true, true),
            ("3.5.13", false, true),
            ("3.5.13-rc.1", false, true),
            ("3.5.28", false, false),
            ("3.6.0", false, true),
            ("3.6.9", false, false),
            ("4.0.0", false, false),
        ] {
            let version = parse_version(text).unwrap();
            assert_eq!(is_before(version, WATCH_FIXED_IN), may_skip, "{text}");
            assert_eq!(is_before(version, READS_FIXED_IN), may_be_stale, "{text}");
        }
        assert_eq!(parse_version(""), None);
    }
}
