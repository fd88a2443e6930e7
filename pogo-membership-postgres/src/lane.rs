//! A sequence of requests, which run one at a time.

use std::{
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::FutureExt;
use pogo_backend::store::log_store::{ErrorKind, StoreError};
use tokio::{
    runtime::Handle,
    sync::{Mutex, Notify, OwnedMutexGuard},
    time::{Instant, timeout, timeout_at},
};
use tokio_postgres::{
    Error,
    error::{DbError, Severity},
};

use crate::{
    LOG, NAME,
    error::{classify, unusable},
    pool::Pool,
    socket::{Request, Socket},
    values::{Argument, Reply},
};

/// How long a late request may take to end by itself. A cancellation can crash some poolers, so it must be rare.
const CANCEL_AFTER: Duration = Duration::from_millis(500);
/// How long a cancellation may take before the socket is closed.
const CANCEL_WITHIN: Duration = Duration::from_secs(10);
/// The timeout of a request. It does not shrink with the lease, because new connections are expensive for a server that
/// is already slow. A late renewal is repeated on another connection before this.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout of a script, which may create the schema.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(20);

/// Takes a socket from the pool for each request, normally the same one.
#[derive(Debug)]
pub(crate) struct Lane {
    pool: Arc<Pool>,
    /// Receives the notifications, and identifies the lane's socket in the pool.
    notified: Arc<Notify>,
    /// Why the lane is closed. A failed request may still run, so no other may follow it before a fence.
    /// Each request holds this lock until the server has ended it.
    failure: Arc<Mutex<Option<StoreError>>>,
}

/// A request that the server may still be running.
struct Running {
    socket: Socket,
    failure: OwnedMutexGuard<Option<StoreError>>,
    deadline: Instant,
    pool: Weak<Pool>,
}

/// Ends a request in the background if its caller stops waiting.
struct EndOnDrop(Option<Running>);

impl Lane {
    pub(crate) fn new(pool: Arc<Pool>) -> Self {
        Self { pool, notified: Arc::default(), failure: Arc::default() }
    }

    /// Returns another lane to the same address.
    pub(crate) fn another(&self) -> Self {
        Self::new(Arc::clone(&self.pool))
    }

    /// Returns an open lane with the same socket. Only reads and rows may use it, because they need no fence.
    pub(crate) fn reopened(&self) -> Self {
        Self { notified: Arc::clone(&self.notified), ..self.another() }
    }

    /// Opens a socket to the same address. No lane shares it, so it can have a transaction of several requests.
    pub(crate) async fn private_socket(&self) -> Result<Socket, StoreError> {
        self.pool.open_private().await
    }

    /// Waits until an abandoned request has ended or is late, and returns whether the lane is closed.
    pub(crate) async fn has_failed(&self) -> bool {
        self.failure.lock().await.is_some()
    }

    /// Calls one of Pogo's procedures.
    pub(crate) async fn call(
        &self,
        procedure: &str,
        arguments: &[&dyn Argument],
    ) -> Result<Reply, StoreError> {
        let parameters: Vec<_> = (1..=arguments.len()).map(|number| format!("${number}")).collect();
        let call =
            format!("CALL \"{}\".{procedure}({})", self.pool.config.schema, parameters.join(", "));
        self.send(Request::Statement(&call, arguments)).await.map(|(reply, _)| reply)
    }

    /// Runs one statement without arguments.
    pub(crate) async fn query(&self, statement: &str) -> Result<Reply, StoreError> {
        self.send(Request::Statement(statement, &[])).await.map(|(reply, _)| reply)
    }

    /// Runs several statements in one transaction. Logs the server's warnings, and returns them.
    pub(crate) async fn run_script(&self, script: &str) -> Result<Vec<DbError>, StoreError> {
        let (_, warnings) = self.send(Request::Script(script)).await?;

        for warning in &warnings {
            tracing::warn!(target: LOG, hint = warning.hint(), "the server warns: {}", warning.message());
        }
        Ok(warnings)
    }

    /// Waits until a notification has arrived since the previous wait. Returns `false` on a timeout.
    pub(crate) async fn is_notified_within(&self, time: Duration) -> bool {
        timeout(time, self.notified.notified()).await.is_ok()
    }

    async fn send(&self, request: Request<'_>) -> Result<(Reply, Vec<DbError>), StoreError> {
        let mut failure = Arc::clone(&self.failure).lock_owned().await;
        if let Some(failure) = &*failure {
            return Err(failure.clone());
        }

        let socket = self.pool.take(&self.notified).await;
        let socket = socket.map_err(|cause| failure.insert(not_sent(cause)).clone())?;

        let within = if matches!(request, Request::Script(_)) { SCRIPT_TIMEOUT } else { TIMEOUT };
        let deadline = Instant::now() + within;
        let mut guard = EndOnDrop(None);
        let running =
            guard.0.insert(Running { socket, failure, deadline, pool: Arc::downgrade(&self.pool) });

        let config = &self.pool.config;
        let result = match timeout_at(deadline, running.socket.run(request)).await {
            Ok(Ok(reply)) => {
                running.socket.check_confirmed().map(|()| (reply, running.socket.take_warnings()))
            }
            Ok(Err(error)) if is_request_error(&error) => Err(classify(&error, config)),
            Ok(Err(error)) => return Err(running.close_lane(classify(&error, config))),
            Err(_late) => return Err(running.close_lane(timed_out(within))),
        };

        if let Some(running) = guard.0.take() {
            self.pool.put(running.socket);
        }
        result
    }
}

impl Running {
    /// Fails the lane's later requests, and returns `cause`.
    fn close_lane(&mut self, cause: StoreError) -> StoreError {
        *self.failure = Some(not_sent(cause.clone()));
        cause
    }

    /// Waits for the request, and cancels it if it is late. Returns the socket to the pool if it still works.
    ///
    /// Closing the socket would not be enough: a server process that waits for a standby does not notice that, and
    /// keeps its connection slot.
    async fn end(self) {
        let Self { socket, mut failure, deadline, pool } = self;

        let works = {
            let mut drained = pin!(socket.drain());
            let mut outcome = timeout_at(deadline, &mut drained).await;
            if outcome != Ok(true) {
                failure.get_or_insert_with(|| unusable("an abandoned request has no response"));
                socket.set_owner(Weak::new());
            }

            if outcome.is_err() {
                drop(failure);
                outcome = timeout(CANCEL_AFTER, &mut drained).await;
            }
            if outcome.is_err() {
                outcome = timeout(CANCEL_WITHIN, socket.cancel().then(|()| drained)).await;
            }
            outcome == Ok(true)
        };

        if works && let Some(pool) = pool.upgrade() {
            pool.put(socket);
        }
    }
}

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        if let Some(running) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(running.end());
        }
    }
}

/// Converts `cause` into the error of a request that was not sent.
fn not_sent(cause: StoreError) -> StoreError {
    StoreError { kind: ErrorKind::Unusable, ..cause }
}

fn timed_out(within: Duration) -> StoreError {
    let reason = format!(
        "no response within {within:?}: check the server's load, locks and synchronous standbys"
    );
    StoreError::new(NAME, ErrorKind::TimedOut, reason)
}

/// Returns whether the server has ended a request with an error, and accepts further ones.
fn is_request_error(error: &Error) -> bool {
    error.as_db_error().is_some_and(|error| error.parsed_severity() == Some(Severity::Error))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use crate::PostgresConfig;

    const AUTHENTICATED: &[u8] = b"R\0\0\0\x08\0\0\0\0";
    /// The length and the code of the message.
    const CANCEL_REQUEST: u64 = (16 << 32) + 80_877_102;
    const READY: &[u8] = b"Z\0\0\0\x05I";

    async fn skip_message(stream: &mut TcpStream) {
        let length = stream.read_u32().await.unwrap();
        stream.read_exact(&mut vec![0; length as usize - 4]).await.unwrap();
    }

    async fn respond_to_query(stream: &mut TcpStream) {
        assert_eq!(stream.read_u8().await.unwrap(), b'Q');
        skip_message(stream).await;
        stream.write_all(READY).await.unwrap();
    }

    async fn accept_login(listener: &TcpListener) -> TcpStream {
        let (mut stream, _) = listener.accept().await.unwrap();
        skip_message(&mut stream).await;
        stream.write_all(&[AUTHENTICATED, READY].concat()).await.unwrap();
        for _request in ["login", "first"] {
            respond_to_query(&mut stream).await;
        }
        stream
    }

    #[tokio::test]
    async fn timeout_between_the_requests_of_a_transaction_is_named() {
        const TIMED_OUT: &[u8] = b"E\0\0\0\x17SFATAL\0C25P04\0Mno\0\0";
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("postgres://a@{}/b?sslmode=disable", listener.local_addr().unwrap());
        let config = Arc::new(PostgresConfig::from_url(&url).unwrap().0);
        let lane = Lane::new(Arc::new(Pool::new(Arc::clone(&config), config.addresses[0].clone())));
        let begin = async {
            let socket = lane.private_socket().await.unwrap();
            socket.run(Request::Script("BEGIN")).await.unwrap();
            socket
        };
        let (socket, mut server) = tokio::join!(begin, accept_login(&listener));

        server.write_all(TIMED_OUT).await.unwrap();
        server.read_to_end(&mut Vec::new()).await.unwrap();

        let error = socket.run(Request::Script("COMMIT")).await.unwrap_err();
        let error = classify(&error, &config).error.to_string();
        assert!(error.contains("`transaction_timeout`"), "{error}");
    }

    #[tokio::test]
    async fn abandoned_request_is_cancelled_only_if_it_hangs() {
        for hangs in [false, true] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("postgres://a@{}/b?sslmode=disable", listener.local_addr().unwrap());
            let (config, _) = PostgresConfig::from_url(&url).unwrap();
            let address = config.addresses[0].clone();
            let lane = Lane::new(Arc::new(Pool::new(Arc::new(config), address)));
            let (first, mut server) = tokio::join!(lane.run_script(""), accept_login(&listener));
            first.unwrap();

            if hangs {
                assert!(lane.query("").now_or_never().is_none());
                assert_eq!(lane.query("").await.unwrap_err().kind, ErrorKind::Unusable);

                // A cancellation has its own connection.
                let (mut other, _) = listener.accept().await.unwrap();
                assert_eq!(other.read_u64().await.unwrap(), CANCEL_REQUEST);
            } else {
                assert!(lane.run_script("").now_or_never().is_none());
                let responses = async {
                    for _request in ["abandoned", "drain", "next"] {
                        respond_to_query(&mut server).await;
                    }
                };
                tokio::join!(lane.run_script(""), responses).0.unwrap();
                assert!(listener.accept().now_or_never().is_none());
            }
        }
    }
}
