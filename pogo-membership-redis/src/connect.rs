//! Finds the Redis primary and connects to it.

use std::{net::SocketAddr, time::Duration};

use pogo_core::membership::MembershipError;
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, Cmd, ConnectionAddr, IntoConnectionInfo,
    RedisConnectionInfo, RedisError, RedisFuture, Script, TlsCertificates, Value,
    aio::MultiplexedConnection, io::AsyncDNSResolver,
};
use tokio::time::timeout;

use crate::{
    LOG, NAME,
    address::{Address, Servers},
    config::RedisConfig,
    error::{Failure, misconfigured, unavailable},
    keys::Keys,
    reply::Reply,
    scripts::READ_GENERATION,
};

/// Maximum number of Redis Cluster redirects to follow.
const MAX_REDIRECTS: u32 = 5;

/// An established connection to one server.
#[derive(Clone)]
pub(crate) struct Connection {
    client: MultiplexedConnection,
    /// The index of the configured address through which the server was found.
    pub(crate) index: usize,
    address: Address,
    user: Option<String>,
    request_timeout: Duration,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Connection {
    /// Tries the addresses in turn, starting at index `from`, until one leads to the primary for
    /// `keys`.
    pub(crate) async fn open(
        config: &RedisConfig,
        from: usize,
        keys: &Keys,
    ) -> Result<Self, MembershipError> {
        let count = config.addresses.len();
        let mut failed = None;
        let addresses = config.addresses.iter().enumerate().cycle().skip(from % count);
        for (index, address) in addresses.take(count) {
            match Self::open_by(config, index, address, keys).await {
                Ok(connection) => return Ok(connection),
                // All servers share the same users, so trying another would not help.
                Err(error @ MembershipError::Denied { .. }) => return Err(error),
                Err(error) => {
                    tracing::debug!(target: LOG, %address, %error, "cannot connect");
                    // Prefer a configuration error, which is more useful than "unreachable".
                    let is_more_useful =
                        matches!(error, MembershipError::Misconfigured { .. }) || failed.is_none();
                    failed = if is_more_useful { Some(error) } else { failed };
                }
            }
        }
        Err(failed.unwrap_or_else(|| unavailable("no server")))
    }

    /// Connects to the primary via `address`, asking the sentinel or following redirects as needed.
    async fn open_by(
        config: &RedisConfig,
        index: usize,
        address: &Address,
        keys: &Keys,
    ) -> Result<Self, MembershipError> {
        let mut address = match &config.servers {
            Servers::Sentinels { master } => primary(config, index, address, master).await?,
            Servers::Plain | Servers::Cluster => address.clone(),
        };
        for _ in 0..MAX_REDIRECTS {
            let at = |failure: Failure| failure.at(&address);
            let connection = Self::dial(config, index, &address, config.credentials.as_ref())
                .await
                .map_err(at)?;
            // This script fails on a replica, and on a cluster node that does not own the keys.
            match connection.run(&READ_GENERATION, keys, [b"0"]).await {
                Ok(_) => return Ok(connection),
                Err(Failure::Moved(node)) if config.servers == Servers::Cluster => {
                    address = address.redirected(&node)?;
                }
                Err(failure) => return Err(at(failure)),
            }
        }
        Err(unavailable("too many Redis Cluster redirects: check the cluster's slot assignment"))
    }

    /// Opens a second connection to the same address. Checks again that it is the primary, because
    /// DNS may have changed.
    pub(crate) async fn another(&self, config: &RedisConfig, keys: &Keys) -> Result<Self, Failure> {
        let credentials = config.credentials.as_ref();
        let connection = Self::dial(config, self.index, &self.address, credentials).await?;
        connection.run(&READ_GENERATION, keys, [b"0"]).await?;
        Ok(connection)
    }

    async fn dial(
        config: &RedisConfig,
        index: usize,
        address: &Address,
        credentials: Option<&(String, String)>,
    ) -> Result<Self, Failure> {
        let request_timeout = config.request_timeout();
        let user = credentials.map(|(user, _)| user.clone());
        let failure = |error: RedisError| Failure::of(&error, user.as_deref());
        // Skip `CLIENT SETINFO`, which would need an extra ACL permission.
        let mut login =
            RedisConnectionInfo::default().set_skip_set_lib_name().set_db(config.database.into());
        if let Some((user, password)) = credentials {
            login = login.set_password(password);
            // Servers without ACLs reject a user name.
            if user != "default" {
                login = login.set_username(user);
            }
        }
        let client = client(config, address).map_err(failure)?;
        let info = client.get_connection_info().clone().set_redis_settings(login);
        let mut settings = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(request_timeout))
            .set_response_timeout(None);
        if config.tls.is_some() {
            settings = settings.set_dns_resolver(FixedResolver(address.clone()));
        }
        let client = Client::open(info).map_err(failure)?;
        let opening = client.get_multiplexed_async_connection_with_config(&settings);
        // Allow for a second round trip to authenticate.
        let failed = match timeout(request_timeout * 2, opening).await {
            Ok(Ok(connection)) => {
                return Ok(Self {
                    client: connection,
                    index,
                    address: address.clone(),
                    user,
                    request_timeout,
                });
            }
            Ok(Err(error)) if error.is_timeout() => Failure::TimedOut(request_timeout),
            Ok(Err(error)) => failure(error),
            Err(_late) => Failure::TimedOut(request_timeout * 2),
        };
        if let Failure::TimedOut(within) = failed
            && config.tls.is_some()
        {
            // A plaintext server treats the TLS handshake as an incomplete command and waits.
            let why = "if the server does not speak TLS, use `redis://`";
            return Err(Failure::Broken(format!("no response within {within:?}: {why}")));
        }
        Err(failed)
    }

    /// Runs a script with the request timeout, and converts its status code to a result.
    pub(crate) async fn run<A: AsRef<[u8]>>(
        &self,
        script: &Script,
        keys: &Keys,
        arguments: impl IntoIterator<Item = A>,
    ) -> Result<Reply, Failure> {
        let mut call = script.prepare_invoke();
        for key in &keys.script_keys {
            call.key(key);
        }
        for argument in arguments {
            call.arg(argument.as_ref());
        }
        let mut connection = self.client.clone();
        let reply =
            timeout(self.request_timeout, call.invoke_async::<Value>(&mut connection)).await;
        let mut reply = Reply::of(self.classify_reply(reply, self.request_timeout)?)?;
        match reply.text()?.as_deref() {
            Some("ok") => Ok(reply),
            Some("life" | "gone") => Err(Failure::Gone),
            Some("late") => Err(Failure::Broken(
                "the write was rejected because its connection is no longer current".to_owned(),
            )),
            Some("settling") => Err(Failure::Refused(
                "claims are delayed for one lease period because the store has lost data"
                    .to_owned(),
            )),
            Some("taken") => Err(Failure::Conflict),
            other => Err(Failure::Broken(format!("unexpected reply from Redis: {other:?}"))),
        }
    }

    /// Sends a command, extending the request timeout by `longer`.
    pub(crate) async fn query(&self, command: &Cmd, longer: Duration) -> Result<Value, Failure> {
        let mut connection = self.client.clone();
        let request_timeout = self.request_timeout + longer;
        let reply = timeout(request_timeout, connection.send_packed_command(command)).await;
        self.classify_reply(reply, request_timeout)
    }

    fn classify_reply(
        &self,
        reply: Result<Result<Value, RedisError>, tokio::time::error::Elapsed>,
        request_timeout: Duration,
    ) -> Result<Value, Failure> {
        match reply {
            Ok(Ok(Value::ServerError(error))) => {
                Err(Failure::of(&error.into(), self.user.as_deref()))
            }
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(error)) => Err(Failure::of(&error, self.user.as_deref())),
            Err(_late) => Err(Failure::TimedOut(request_timeout)),
        }
    }
}

/// Asks a sentinel for the primary's address.
async fn primary(
    config: &RedisConfig,
    index: usize,
    sentinel: &Address,
    master: &str,
) -> Result<Address, MembershipError> {
    let at = |failure: Failure| failure.at(&format_args!("sentinel {sentinel}"));
    let denied = |failure: Failure| {
        if matches!(failure, Failure::Denied(_)) {
            let why = "denied access and needs its own password: set POGO_REDIS_SENTINEL_PASSWORD";
            let reason = format!("sentinel {sentinel} {why}");
            return MembershipError::Denied { backend: NAME, reason };
        }
        at(failure)
    };
    // A sentinel has no databases.
    let own = RedisConfig { database: 0, ..config.clone() };
    let credentials = config.sentinel_credentials.as_ref();
    let connection = Connection::dial(&own, index, sentinel, credentials).await.map_err(denied)?;
    let mut command = redis::cmd("SENTINEL");
    command.arg("get-master-addr-by-name").arg(master);
    let reply = connection.query(&command, Duration::ZERO).await.map_err(denied)?;
    let mut reply = Reply::of(reply).map_err(at)?;
    let (host, port) = (reply.text().map_err(at)?, reply.text().map_err(at)?);
    match (host, port.and_then(|port| port.parse().ok())) {
        (Some(host), Some(port)) => Ok(Address { host, port }),
        _ => Err(misconfigured(format!(
            "sentinel {sentinel} knows no primary called {master:?}: set `master` to the name used in `sentinel monitor`"
        ))),
    }
}

fn client(config: &RedisConfig, address: &Address) -> Result<Client, RedisError> {
    let Some(tls) = &config.tls else {
        let place = ConnectionAddr::Tcp(address.host.clone(), address.port);
        return Client::open(place.into_connection_info()?);
    };
    // Respect a crypto provider that the application has installed.
    if rustls::crypto::CryptoProvider::get_default().is_none() {
        // This fails harmlessly if another thread installs one first.
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    }
    let host = tls.domain.clone().unwrap_or_else(|| address.host.clone());
    let place =
        ConnectionAddr::TcpTls { host, port: address.port, insecure: false, tls_params: None };
    let client_tls = tls
        .identity
        .clone()
        .map(|(client_cert, client_key)| ClientTlsConfig { client_cert, client_key });
    Client::build_with_tls(
        place.into_connection_info()?,
        TlsCertificates { client_tls, root_cert: tls.ca.clone() },
    )
}

/// A resolver that always returns the configured address, so that the TLS server name can differ
/// from it.
struct FixedResolver(Address);

impl AsyncDNSResolver for FixedResolver {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _name: &'b str,
        _port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        Box::pin(async {
            let found = tokio::net::lookup_host((self.0.host.as_str(), self.0.port)).await?;
            Ok(Box::new(found.collect::<Vec<_>>().into_iter())
                as Box<dyn Iterator<Item = SocketAddr> + Send>)
        })
    }
}
