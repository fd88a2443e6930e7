//! One socket to a server, which runs one request at a time.

use std::{
    fmt,
    future::poll_fn,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo_core::{
    mutant::is_mutated,
    store::{
        lock,
        log_store::{ErrorKind, StoreError},
    },
};
use tokio::{runtime::Handle, sync::Notify, time::timeout};
use tokio_postgres::{AsyncMessage, Client, Error, error::Severity};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    NAME,
    cancel::cancel,
    config::{Address, PostgresConfig},
    error::{broken, classify, unusable},
    values::{Argument, Reply},
};

/// How long a socket stays open after its last use, to cancel its request.
const CLOSE_WITHIN: Duration = Duration::from_secs(10);
/// How long an abandoned request may take to end by itself. A cancellation can crash some poolers, so it must be rare.
const CANCEL_AFTER: Duration = Duration::from_millis(500);
/// The timeout of a request or a login. It does not shrink with the lease, because new connections are expensive for a
/// server that is already slow. A late renewal is repeated on another connection before this.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout of a script, which may create the schema.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(20);

/// A socket that is opened by its first request. Requests are not pipelined, so that a warning belongs to exactly one.
pub(crate) struct Lane {
    config: Arc<PostgresConfig>,
    address: Address,
    messages: Arc<Messages>,
    state: tokio::sync::Mutex<State>,
}

/// What the server has sent apart from results.
#[derive(Default)]
struct Messages {
    warning: Mutex<Option<String>>,
    notified: Notify,
}

#[derive(Default)]
struct State {
    socket: Option<Socket>,
    /// Why the lane is closed. An abandoned request may still run, so no other may follow it before a fence.
    failure: Option<StoreError>,
}

struct Socket {
    client: Client,
    address: Address,
    tls: MakeRustlsConnect,
    driver: AbortOnDropHandle<()>,
    /// Whether a request has no response yet.
    is_busy: bool,
}

enum Request<'a> {
    Statement(&'a str, &'a [&'a dyn Argument]),
    Script(&'a str),
}

impl Lane {
    pub(crate) fn new(config: Arc<PostgresConfig>, address: Address) -> Self {
        Self { config, address, messages: Arc::default(), state: tokio::sync::Mutex::default() }
    }

    /// Returns another lane to the same address.
    pub(crate) fn another(&self) -> Self {
        Self::new(Arc::clone(&self.config), self.address.clone())
    }

    /// Calls one of Pogo's procedures.
    pub(crate) async fn call(
        &self,
        procedure: &str,
        arguments: &[&dyn Argument],
    ) -> Result<Reply, StoreError> {
        let parameters: Vec<_> = (1..=arguments.len()).map(|it| format!("${it}")).collect();
        let call =
            format!("CALL \"{}\".{procedure}({})", self.config.schema, parameters.join(", "));
        self.send(Request::Statement(&call, arguments)).await
    }

    /// Runs one statement without arguments.
    pub(crate) async fn query(&self, statement: &str) -> Result<Reply, StoreError> {
        self.send(Request::Statement(statement, &[])).await
    }

    /// Runs several statements in one transaction.
    pub(crate) async fn run_script(&self, script: &str) -> Result<(), StoreError> {
        self.send(Request::Script(script)).await.map(drop)
    }

    /// Waits until a notification has arrived since the previous wait. Returns `false` on a timeout.
    pub(crate) async fn is_notified_within(&self, time: Duration) -> bool {
        timeout(time, self.messages.notified.notified()).await.is_ok()
    }

    async fn send(&self, request: Request<'_>) -> Result<Reply, StoreError> {
        let mut state = self.state.lock().await;
        if let Some(failure) = &state.failure {
            return Err(failure.clone());
        }
        // A server or pooler may have closed an idle socket.
        let socket = match state.socket.take().filter(|it| it.is_busy || !it.client.is_closed()) {
            Some(socket) => socket,
            None => Box::pin(self.open()).await.map_err(|failure| state.fail(failure))?,
        };
        let socket = state.socket.insert(socket);
        let is_script = matches!(request, Request::Script(_));
        let within = if is_script { SCRIPT_TIMEOUT } else { TIMEOUT };
        *lock(&self.messages.warning) = None;
        let failure = match timeout(within, socket.run(request)).await {
            Ok(Ok(reply)) => return self.unless_warned(reply),
            Ok(Err(error)) if is_request_error(&error) => {
                return Err(classify(&error, &self.config));
            }
            Ok(Err(error)) => classify(&error, &self.config),
            Err(_late) => {
                let reason = format!(
                    "no response within {within:?}: check the server's load, locks and synchronous standbys"
                );
                StoreError::new(NAME, ErrorKind::TimedOut, reason)
            }
        };
        state.fail(failure.clone());
        Err(failure)
    }

    /// A commit whose wait for the standby is cancelled succeeds, and only a warning says so.
    fn unless_warned(&self, reply: Reply) -> Result<Reply, StoreError> {
        let warning = lock(&self.messages.warning).take();
        match warning.filter(|_| !is_mutated("PostgreSQL's warning is ignored")) {
            Some(warning) => Err(broken(format!("cannot confirm the request: {warning}"))),
            None => Ok(reply),
        }
    }

    /// Logs in with the current password and certificates.
    async fn open(&self) -> Result<Socket, StoreError> {
        let config = &self.config;
        let (user, password) = config.login.reload().await;
        let mut settings = config.client.clone();
        // This timeout applies to each IP address of the host.
        settings.host(&self.address.host).port(self.address.port()).connect_timeout(TIMEOUT / 2);
        settings.user(user);
        if !password.is_empty() {
            settings.password(password);
        }
        config.tls.warn_if_unverified(settings.get_ssl_mode(), &self.address);
        let tls = config.tls.connector().await?;
        let opening = async {
            let (client, mut connection) = Box::pin(settings.connect(tls.clone())).await?;
            let messages = Arc::clone(&self.messages);
            let driver = AbortOnDropHandle::new(tokio::spawn(async move {
                while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                    messages.note(&message);
                }
            }));
            // The warnings of the login arrive before this response, and so are not attributed to a request.
            client.batch_execute("").await?;
            Ok(Socket { client, address: self.address.clone(), tls, driver, is_busy: false })
        };
        let opened = timeout(TIMEOUT, opening).await;
        opened
            .map_err(|_late| unusable(format!("no connection within {TIMEOUT:?}")))?
            .map_err(|error: Error| classify(&error, config))
    }
}

/// Returns whether the server has ended a request with an error, and accepts further ones.
fn is_request_error(error: &Error) -> bool {
    error.as_db_error().is_some_and(|it| it.parsed_severity() == Some(Severity::Error))
}

impl fmt::Debug for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lane").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Messages {
    fn note(&self, message: &AsyncMessage) {
        if let AsyncMessage::Notice(notice) = message {
            if notice.parsed_severity().is_none_or(|it| it == Severity::Warning) {
                *lock(&self.warning) = Some(notice.message().to_owned());
            }
        } else {
            self.notified.notify_one();
        }
    }
}

impl State {
    /// Closes the lane, and returns the error for requests that it has not sent.
    fn fail(&mut self, failure: StoreError) -> StoreError {
        self.close();
        self.failure.insert(StoreError { kind: ErrorKind::Unusable, ..failure }).clone()
    }

    fn close(&mut self) {
        if let Some(socket) = self.socket.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async { timeout(CLOSE_WITHIN, Box::pin(socket.close())).await });
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.close();
    }
}

impl Socket {
    async fn run(&mut self, request: Request<'_>) -> Result<Reply, Error> {
        self.is_busy = true;
        let rows = match request {
            Request::Statement(statement, arguments) => {
                let arguments: Vec<_> = arguments.iter().map(|it| it.typed()).collect();
                // The statement is unnamed, because a pooler may send the next one to another server process.
                self.client.query_typed(statement, &arguments).await
            }
            Request::Script(script) => self.client.batch_execute(script).await.map(|()| Vec::new()),
        };
        self.is_busy = false;
        Ok(Reply(rows?.pop()))
    }

    /// A server process that waits for a standby does not notice a closed socket, and would keep its connection slot.
    async fn close(self) {
        let Self { client, address, tls, mut driver, is_busy } = self;
        let token = client.cancel_token();
        // The driver ends once the open request has its response.
        drop(client);
        if timeout(CANCEL_AFTER, &mut driver).await.is_ok() {
            return;
        }
        if is_busy && !is_mutated("abandoned call is not cancelled") {
            drop(cancel(&token, &address, &tls).await);
        }
        drop(driver.await);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    const AUTHENTICATED: &[u8] = b"R\0\0\0\x08\0\0\0\0";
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
        respond_to_query(&mut stream).await;
        stream
    }

    #[tokio::test]
    async fn abandoned_request_is_cancelled_only_if_it_hangs() {
        for hangs in [false, true] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("postgres://a@{}/b?sslmode=disable", listener.local_addr().unwrap());
            let (config, _) = PostgresConfig::from_url(&url).unwrap();
            let address = config.addresses[0].clone();
            let lane = Lane::new(Arc::new(config), address);
            let (socket, mut server) = tokio::join!(lane.open(), accept_login(&listener));
            let mut socket = socket.unwrap();

            assert!(socket.run(Request::Script("")).now_or_never().is_none());
            if !hangs {
                respond_to_query(&mut server).await;
            }
            // A cancellation has its own connection.
            let is_cancelled = tokio::select! {
                () = Box::pin(socket.close()) => false,
                _ = listener.accept() => true,
            };
            assert_eq!(is_cancelled, hangs);
        }
    }
}
