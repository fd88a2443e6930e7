//! A connection to one Redis server or sentinel.

use std::time::Duration;

use pogo_core::membership::MembershipError;
use redis::{
    AsyncConnectionConfig, Cmd, Pipeline, RedisConnectionInfo, RedisError, Script, Value,
    aio::MultiplexedConnection,
};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    address::{Address, Servers},
    config::RedisConfig,
    discovery,
    error::{Failure, REPLICA, tls_advice},
    keys::Keys,
    replication::Barriers,
    reply::Reply,
    scripts::READ_GENERATION,
    sentinel::{self, FailoverState},
    server_info::is_replica,
    transport,
};

/// An established connection to one server.
pub(crate) struct Connection {
    client: MultiplexedConnection,
    _driver: AbortOnDropHandle<()>,
    /// The index of the address through which the server was found.
    pub(crate) index: usize,
    pub(crate) address: Address,
    pub(crate) failover: FailoverState,
    pub(crate) barriers: Barriers,
    user: Option<String>,
    request_timeout: Duration,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Connection {
    /// Connects to the primary for `keys`. Without Sentinel, the address at index `from` is tried
    /// first.
    pub(crate) async fn open(
        config: &RedisConfig,
        from: usize,
        keys: &Keys,
    ) -> Result<Self, MembershipError> {
        let opened = match &config.servers {
            Servers::Sentinels { master } => {
                Box::pin(sentinel::connect(config, master, keys)).await
            }
            Servers::Plain | Servers::Cluster => discovery::connect(config, from, keys).await,
        };

        config.tls_advice.add_to(opened, |reason| tls_advice(reason, config.tls.is_some()))
    }

    /// Opens a second connection to the same address. Checks again that it is the primary, because
    /// DNS may have changed.
    pub(crate) async fn another(&self, config: &RedisConfig, keys: &Keys) -> Result<Self, Failure> {
        Self::open_primary(config, &self.address, keys).await
    }

    /// Logs in at `address` with the current password, and checks that it is the primary for `keys`.
    pub(crate) async fn open_primary(
        config: &RedisConfig,
        address: &Address,
        keys: &Keys,
    ) -> Result<Self, Failure> {
        let credentials = match &config.credentials {
            Some(credentials) => Some(credentials.reload().await),
            None => None,
        };
        let connection =
            Box::pin(Self::dial(config, address, credentials.as_ref(), config.database)).await?;

        // This script fails on a read-only replica, and on a cluster node that does not own the keys.
        connection.run(&READ_GENERATION, keys, [b"0"]).await?;
        // A writable replica acknowledges writes that the primary never gets.
        if is_replica(&connection).await? {
            return Err(Failure::Broken(REPLICA.to_owned()));
        }
        Ok(connection)
    }

    pub(crate) async fn dial(
        config: &RedisConfig,
        address: &Address,
        credentials: Option<&(String, String)>,
        database: u16,
    ) -> Result<Self, Failure> {
        let request_timeout = config.request_timeout();
        let user = credentials.map(|(user, _)| user.clone());
        let stream = transport::open(config, address).await?;

        let login = login(credentials).set_db(database.into());
        let settings = AsyncConnectionConfig::new().set_response_timeout(None);
        let opening = MultiplexedConnection::new_with_config(&login, stream, settings);
        let (client, driver) = timeout(request_timeout, opening)
            .await
            .map_err(|_late| Failure::TimedOut(request_timeout))?
            .map_err(|error| Failure::of(&error, user.as_deref()))?;

        Ok(Self {
            client,
            _driver: AbortOnDropHandle::new(tokio::spawn(driver)),
            index: 0,
            address: address.clone(),
            failover: FailoverState::default(),
            barriers: Barriers::default(),
            user,
            request_timeout,
        })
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

    /// Like [`query`](Self::query), for several commands in one round trip. Fails if any of them does.
    pub(crate) async fn pipeline(
        &self,
        commands: &Pipeline,
        longer: Duration,
    ) -> Result<Reply, Failure> {
        let mut connection = self.client.clone();
        let request_timeout = self.request_timeout + longer;
        let request = async {
            let replies = connection.send_packed_commands(commands, 0, commands.len()).await?;
            Value::Array(replies).extract_error()
        };
        let replies = timeout(request_timeout, request).await;
        Reply::of(self.classify_reply(replies, request_timeout)?)
    }

    /// Sends a command that Pogo can do without. Returns nil if it is denied or disabled.
    pub(crate) async fn query_optional(&self, command: &Cmd) -> Result<Value, Failure> {
        match self.query(command, Duration::ZERO).await {
            Err(Failure::Denied(_) | Failure::Refused(_) | Failure::Misconfigured(_)) => {
                Ok(Value::Nil)
            }
            result => result,
        }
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

/// Returns the handshake settings for a user name and password.
pub(crate) fn login(credentials: Option<&(String, String)>) -> RedisConnectionInfo {
    // Skip `CLIENT SETINFO`, which would need an extra ACL permission.
    let login = RedisConnectionInfo::default().set_skip_set_lib_name();
    match credentials {
        None => login,
        // Servers without ACLs reject a user name.
        Some((user, password)) if user == "default" => login.set_password(password),
        Some((user, password)) => login.set_username(user).set_password(password),
    }
}
