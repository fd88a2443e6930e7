//! Finds the primary through Redis Sentinel, and follows failovers.
//!
//! In a planned failover the old primary accepts writes for several more seconds, and then discards
//! them. A member therefore watches every sentinel. It pauses its writes when a failover starts,
//! and reconnects as soon as a sentinel names the new primary.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::Mutex,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use pogo_backend::store::lock;
use pogo_core::membership::MembershipError;
use redis::{
    Cmd, Value,
    aio::{PubSub, PubSubStream},
    cmd,
};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    LOG,
    address::Address,
    config::RedisConfig,
    connect::{Connection, login},
    discovery::{REFRESH_INTERVAL, known_addresses, most_useful},
    error::{Failure, unavailable},
    keys::Keys,
    reply::{Reply, pairs},
    transport,
};

/// How long to wait for another sentinel once one has responded.
const STRAGGLER_WAIT: Duration = Duration::from_millis(250);
/// The longest pause of writes for one failover. A promotion normally takes about a second.
const MAX_WRITE_PAUSE: Duration = Duration::from_secs(3);
/// The events that trigger a query. Polling covers lost events.
const EVENTS: [&str; 3] = ["+try-failover", "+promoted-slave", "+switch-master"];

/// What the sentinels have reported about a connection's server.
#[derive(Debug, Default)]
pub(crate) struct FailoverState {
    /// The configuration epoch in which the server is the primary.
    epoch: u64,
    paused_until: Mutex<Option<Instant>>,
}

impl FailoverState {
    fn pause_writes(&self) {
        *lock(&self.paused_until) = Some(Instant::now() + MAX_WRITE_PAUSE);
    }

    /// Returns a retryable error if a failover is about to discard new writes to this server.
    pub(crate) fn check_writable(&self) -> Result<(), MembershipError> {
        if lock(&self.paused_until).is_some_and(|until| Instant::now() < until) {
            return Err(unavailable("a Sentinel failover is in progress"));
        }
        Ok(())
    }
}

/// One sentinel's view of the primary.
#[derive(Debug)]
struct View {
    primary: Address,
    /// Sentinel's configuration epoch, which each failover increases.
    epoch: u64,
    /// Whether the sentinel is promoting a replica to replace `primary`.
    is_promoting: bool,
}

/// The sentinels that one sentinel knows.
#[derive(Debug, Default)]
struct Peers {
    /// The addresses of the other sentinels that it can reach.
    reachable: Vec<Address>,
    /// The ids of all of them, including its own if it supports `SENTINEL MYID` (Redis 6.2).
    ids: BTreeSet<String>,
}

/// Connects to the primary that the sentinels with the newest configuration name.
pub(crate) async fn connect(
    config: &RedisConfig,
    master: &str,
    keys: &Keys,
) -> Result<Connection, MembershipError> {
    let mut views = survey(config, master).await?;
    let epoch = views.iter().map(|view| view.epoch).max().unwrap_or_default();
    views.retain(|view| view.epoch == epoch);
    let is_promoting = views.iter().any(|view| view.is_promoting);
    views.dedup_by(|a, b| a.primary == b.primary);

    let mut errors = Vec::new();
    for (index, view) in views.iter().enumerate() {
        match Connection::open_primary(config, &view.primary, keys).await {
            Ok(mut connection) => {
                connection.failover.epoch = epoch;
                if is_promoting {
                    connection.failover.pause_writes();
                }
                return Ok(connection);
            }
            Err(failure) => errors.push((index, failure.at(&view.primary))),
        }
    }
    Err(most_useful(errors))
}

/// Queries all known sentinels in parallel, and updates the list of sentinels.
async fn survey(config: &RedisConfig, master: &str) -> Result<Vec<View>, MembershipError> {
    let mut queries = FuturesUnordered::new();
    for (index, address) in known_addresses(config).into_iter().enumerate() {
        queries.push(async move {
            let query = async {
                let sentinel = Sentinel::dial(config, &address, master).await?;
                Ok::<_, Failure>((sentinel.view().await?, sentinel.peers))
            };
            (index, query.await, address)
        });
    }

    let mut views = Vec::new();
    let mut sentinels = Vec::new();
    let mut errors = Vec::new();
    let mut ids = BTreeSet::new();
    loop {
        match timeout(STRAGGLER_WAIT, queries.next()).await {
            Ok(Some((_, Ok((view, peers)), address))) => {
                views.push(view);
                sentinels.push(address);
                sentinels.extend(peers.reachable);
                ids.extend(peers.ids);
            }
            Ok(Some((index, Err(failure), address))) => {
                errors.push((index, error_of(&address, failure)));
            }
            Err(_slow) if views.is_empty() => {}
            Ok(None) if views.is_empty() => return Err(most_useful(errors)),
            Ok(None) | Err(_) => break,
        }
    }

    config.discovered.replace_sentinel_ids(ids);
    config.discovered.replace(sentinels);
    Ok(views)
}

fn error_of(sentinel: &Address, mut failure: Failure) -> MembershipError {
    if let Failure::Denied(reason) = &mut failure {
        let remedy = "set POGO_REDIS_SENTINEL_PASSWORD";
        *reason = format!("sentinel {sentinel} denied access and needs its own password: {remedy}");
    }
    failure.at(&format_args!("sentinel {sentinel}"))
}

/// Waits until a sentinel replaces the server of `connection`. Unreachable sentinels are retried
/// and do not affect the connection.
pub(crate) async fn wait_for_failover(
    config: &RedisConfig,
    master: &str,
    connection: &Connection,
) -> Failure {
    loop {
        let mut watches = FuturesUnordered::new();
        for address in known_addresses(config) {
            watches.push(watch(config, address, master, connection));
        }

        let refresh = Box::pin(async {
            sleep(REFRESH_INTERVAL).await;
            if let Err(error) = survey(config, master).await {
                tracing::warn!(target: LOG, %error, "no sentinel responds, so this member cannot follow a failover");
            }
        });

        tokio::select! {
            Some(primary) = watches.next() => {
                return Failure::Broken(format!("Sentinel has made {primary} the primary"));
            }
            () = refresh => {}
        }
    }
}

/// Watches one sentinel until it names a new primary, and returns that address.
async fn watch(
    config: &RedisConfig,
    address: Address,
    master: &str,
    connection: &Connection,
) -> Address {
    let poll_interval = config.request_timeout() / 2;
    let mut previous: Option<View> = None;
    loop {
        if let Ok(sentinel) = Sentinel::dial(config, &address, master).await {
            let mut events =
                timeout(config.request_timeout(), subscribe(config, &address)).await.ok().flatten();
            while let Ok(view) = sentinel.view().await {
                if view.primary == connection.address {
                    if view.is_promoting && previous.is_none_or(|before| !before.is_promoting) {
                        connection.failover.pause_writes();
                    }
                // Ignore a sentinel that has yet to learn of the last failover.
                } else if view.epoch > connection.failover.epoch
                    || previous.is_some_and(|before| before.primary != view.primary)
                {
                    return view.primary;
                }

                previous = Some(view);
                tokio::select! {
                    () = next_event(events.as_mut()) => {}
                    () = sleep(poll_interval) => {}
                }
            }
        }
        sleep(poll_interval).await;
    }
}

/// Subscribes to failover events. Returns `None` on failure, for example without the permission.
async fn subscribe(config: &RedisConfig, address: &Address) -> Option<PubSubStream> {
    let stream = transport::open(config, address).await.ok()?;
    let login = login(config.sentinel_credentials.as_ref());
    let mut subscriber = PubSub::new(&login, stream).await.ok()?;
    for event in EVENTS {
        subscriber.subscribe(event).await.ok()?;
    }
    Some(subscriber.into_on_message())
}

/// Waits for an event. Never completes without a working subscription.
async fn next_event(events: Option<&mut PubSubStream>) {
    let Some(events) = events else { return pending().await };
    if events.next().await.is_none() {
        pending::<()>().await;
    }
}

/// A connection to a sentinel, for queries about the primary called `master`.
struct Sentinel<'a> {
    connection: Connection,
    master: &'a str,
    peers: Peers,
}

impl<'a> Sentinel<'a> {
    /// Connects to a sentinel of this deployment.
    ///
    /// A discovered address may have passed to another deployment whose primary has the same name. Its
    /// sentinel is therefore accepted only if it is, or knows, a sentinel of the last survey.
    async fn dial(
        config: &RedisConfig,
        address: &Address,
        master: &'a str,
    ) -> Result<Self, Failure> {
        let credentials = config.sentinel_credentials.as_ref();
        let connection = Box::pin(Connection::dial(config, address, credentials, 0)).await?;
        let mut sentinel = Self { connection, master, peers: Peers::default() };
        sentinel.peers = sentinel.query_peers().await?;

        if !config.addresses.contains(address)
            && !config.discovered.has_any_sentinel(&sentinel.peers.ids)
        {
            return Err(Failure::Broken("it belongs to another deployment".to_owned()));
        }
        Ok(sentinel)
    }

    fn command(&self, subcommand: &str) -> Cmd {
        let mut command = cmd("SENTINEL");
        command.arg(subcommand).arg(self.master);
        command
    }

    async fn view(&self) -> Result<View, Failure> {
        // Read the epoch first, so that a new epoch is never paired with the old address.
        let state = fields(self.connection.query_optional(&self.command("master")).await?)?;
        let command = self.command("get-master-addr-by-name");
        let mut reply = Reply::of(self.connection.query(&command, Duration::ZERO).await?)?;
        let primary = parse_address(reply.text()?, reply.text()?).ok_or_else(|| {
            Failure::Misconfigured(format!(
                "sentinel {} knows no primary called {:?}: set `master` to the name used in `sentinel monitor`",
                self.connection.address, self.master
            ))
        })?;

        let epoch =
            state.get("config-epoch").and_then(|epoch| epoch.parse().ok()).unwrap_or_default();
        let is_promoting = state
            .get("failover-state")
            .is_some_and(|step| !["reconf_slaves", "update_config"].contains(&step.as_str()));
        Ok(View { primary, epoch, is_promoting })
    }

    async fn query_peers(&self) -> Result<Peers, Failure> {
        let mut peers = Peers::default();
        let own_id = self.connection.query_optional(cmd("SENTINEL").arg("myid")).await?;
        if let Value::BulkString(id) = own_id {
            peers.ids.insert(String::from_utf8_lossy(&id).into_owned());
        }

        let mut reply =
            Reply::of(self.connection.query_optional(&self.command("sentinels")).await?)?;
        while let Some(peer) = reply.next() {
            let mut peer = fields(peer)?;
            peers.ids.extend(peer.remove("runid").filter(|id| !id.is_empty()));
            if peer.get("flags").is_none_or(|flags| !flags.contains("s_down")) {
                peers.reachable.extend(parse_address(peer.remove("ip"), peer.remove("port")));
            }
        }
        Ok(peers)
    }
}

fn parse_address(host: Option<String>, port: Option<String>) -> Option<Address> {
    Some(Address { host: host?, port: port?.parse().ok()? })
}

fn fields(reply: Value) -> Result<BTreeMap<String, String>, Failure> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(pairs(reply)?.iter().map(|(name, value)| (text(name), text(value))).collect())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use crate::address::Servers;

    /// A sentinel's id, and the id and port of its only peer. An empty id simulates Redis 6.0.
    type Identity = Arc<Mutex<(&'static str, &'static str, u16)>>;

    async fn start_sentinel(identity: Identity) -> Address {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let identity = *lock(&identity);
                tokio::spawn(respond(stream, identity));
            }
        });
        Address { host: "127.0.0.1".to_owned(), port }
    }

    async fn respond(mut stream: TcpStream, (id, peer, port): (&str, &str, u16)) {
        let bulk = |text: &str| format!("${}\r\n{text}\r\n", text.len());
        let array = |items: &[&str]| {
            format!("*{}\r\n", items.len()) + &items.iter().copied().map(bulk).collect::<String>()
        };
        let (reader, mut writer) = stream.split();
        let mut lines = BufReader::new(reader).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            let reply = match line.as_str() {
                "myid" if id.is_empty() => "-ERR unknown subcommand\r\n".to_owned(),
                "myid" => bulk(id),
                "sentinels" => {
                    let port = port.to_string();
                    "*1\r\n".to_owned() + &array(&["runid", peer, "ip", "127.0.0.1", "port", &port])
                }
                "master" => array(&[]),
                "get-master-addr-by-name" => array(&["127.0.0.1", "1"]),
                _ => continue,
            };
            drop(writer.write_all(reply.as_bytes()).await);
        }
    }

    #[tokio::test]
    async fn discovered_address_is_ignored_once_another_deployment_has_it() {
        let identity = Identity::default();
        let discovered = start_sentinel(Arc::clone(&identity)).await;
        let configured = start_sentinel(Arc::new(Mutex::new(("a", "b", discovered.port)))).await;
        let servers = Servers::Sentinels { master: "main".to_owned() };
        let config = RedisConfig::new([configured.to_string()], servers).unwrap();
        survey(&config, "main").await.unwrap();
        assert!(known_addresses(&config).contains(&discovered));
        for (id, peer, is_ours) in [("b", "c", true), ("", "a", true), ("x", "y", false)] {
            *lock(&identity) = (id, peer, configured.port);
            let sentinel = Sentinel::dial(&config, &discovered, "main").await;
            assert_eq!(sentinel.is_ok(), is_ours, "{id}, {peer}");
        }
    }
}
