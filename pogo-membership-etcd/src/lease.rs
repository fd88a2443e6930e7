//! The lease: renewed each quarter of its time (R16).
//!
//! A server's word for a renewal proves nothing: a leader that hangs on its disk goes on giving it after it was
//! replaced (etcd issue 15247), and the lease ends under its successor. So a renewal counts once a read that all
//! servers agree on has found what stands under the lease, in the term in which the renewal began: then whoever
//! took it leads still.

use std::{convert::Infallible, time::Duration};

use etcd_client::{LeaseKeepAliveStream, LeaseKeeper};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    LOG,
    connect::{Connection, term},
    error::Meaning,
    session::Shared,
};

/// Between two renewals at most: they also tell that the connection is whole.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);
/// Renewals in a row that may each meet a new leader.
const TRIES: u32 = 5;

/// Renewals over one connection.
struct Renewals<'a> {
    shared: &'a Shared,
    connection: &'a Connection,
    stream: Option<(LeaseKeeper, LeaseKeepAliveStream)>,
    /// The leader's term, as it was read last.
    term: u64,
}

impl<'a> Renewals<'a> {
    const fn new(shared: &'a Shared, connection: &'a Connection) -> Self {
        Self { shared, connection, stream: None, term: connection.term }
    }

    /// Renews the lease, and makes sure that it counts.
    async fn renew(&mut self) -> Result<(), Meaning> {
        let shared = self.shared;
        for _ in 0..TRIES {
            let sent = shared.clock.now().mono;
            let is_taken = match self.ask().await {
                Ok(()) if pogo_core::mutant::planted("etcd's word proves a renewal") => {
                    shared.renewed.acknowledge(sent);
                    return Ok(());
                }
                Ok(()) => true,
                // The stream has the login that it was opened with. The read gets a new one.
                Err(Meaning::LoginEnded(_)) => {
                    self.stream = None;
                    false
                }
                Err(meaning) => return Err(meaning),
            };
            let answer = self.connection.get(shared.keys.link(&shared.me.name), None).await?;
            if answer.kvs().first().is_none_or(|kv| kv.lease() != shared.lease) {
                return Err(Meaning::LeaseGone);
            }
            let before = std::mem::replace(&mut self.term, term(answer.header()));
            if is_taken && self.term == before {
                shared.renewed.acknowledge(sent);
                return Ok(());
            }
        }
        Err(Meaning::Broken("the servers change their leader all the time".to_owned()))
    }

    async fn ask(&mut self) -> Result<(), Meaning> {
        let connection = self.connection;
        let Some((keeper, answers)) = &mut self.stream else {
            let mut client = connection.client.lease_client();
            self.stream = Some(connection.answer(client.keep_alive(self.shared.lease)).await?);
            return Ok(());
        };
        let renewal = async {
            keeper.keep_alive().await?;
            answers.message().await
        };
        match connection.answer(renewal).await? {
            Some(answer) if answer.ttl() > 0 => Ok(()),
            Some(_) => Err(Meaning::LeaseGone),
            None => Err(Meaning::Broken("the server closed the connection".to_owned())),
        }
    }
}

/// Between two renewals.
fn pause(shared: &Shared) -> Duration {
    (shared.config.ttl / 4).min(LONGEST_PAUSE)
}

/// Renews the lease until that fails; says why it did.
pub(crate) async fn keep_alive(shared: &Shared, connection: &Connection) -> Meaning {
    let mut renewals = Renewals::new(shared, connection);
    let mut due = Instant::now();
    loop {
        if let Err(meaning) = renewals.renew().await {
            return meaning;
        }
        due += pause(shared);
        // After a pause there is nothing to catch up with.
        due = due.max(Instant::now());
        sleep_until(due).await;
    }
}

/// Renews the lease over connections of its own wherever the present one is late with it, or there is none: one
/// answer that does not come ends no strict child.
pub(crate) async fn stand_in(shared: &Shared) -> Infallible {
    let config = &shared.config;
    let patience = pause(shared) + config.ttl / 8;
    let mut from = 0_usize;
    loop {
        let due = shared.renewed.sent() + patience;
        let now = shared.clock.now().mono;
        if now < due {
            sleep(due.since(now)).await;
            continue;
        }
        // Not to the server that is late.
        from = shared.server().unwrap_or(from).wrapping_add(1);
        let renewed = match Connection::open(config, from, &shared.keys.epoch()).await {
            Ok((connection, _)) => Renewals::new(shared, &connection).renew().await.is_ok(),
            Err(_) => false,
        };
        tracing::debug!(target: LOG, member = %shared.me, renewed, "the usual renewal is late");
        if !renewed {
            sleep(config.ttl / 8).await;
        }
    }
}
