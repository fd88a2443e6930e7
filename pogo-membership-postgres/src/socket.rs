//! One login to a server.

use std::{
    future::poll_fn,
    mem,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use pogo_backend::store::{lock, log_store::StoreError};
use pogo_core::mutant::is_mutated;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};
use tokio_postgres::{
    AsyncMessage, Client, Error,
    config::SslMode,
    error::{DbError, Severity},
};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    LOG,
    address::Address,
    cancel::cancel,
    config::PostgresConfig,
    error::{broken, classify, unresolved, unverified_public_server},
    values::{Argument, Reply},
};

/// How long a dropped socket stays open to log out.
const LOGOUT_WITHIN: Duration = Duration::from_millis(500);

pub(crate) enum Request<'a> {
    Statement(&'a str, &'a [&'a dyn Argument]),
    Script(&'a str),
}

/// A socket runs one request at a time, so that a warning belongs to exactly one.
pub(crate) struct Socket {
    client: Client,
    address: Address,
    tls: MakeRustlsConnect,
    messages: Arc<Messages>,
    /// Counts this socket as open.
    _counted: watch::Receiver<()>,
    _stops_driver: DropGuard,
}

/// Receives what the server sends apart from results.
#[derive(Default)]
struct Messages {
    /// The warning of a cancelled wait for the standby.
    warning: Mutex<Option<String>>,
    /// The other warnings of the current request.
    other_warnings: Mutex<Vec<DbError>>,
    /// The lane that has used the socket last, and receives its notifications.
    owner: Mutex<Weak<Notify>>,
    /// The error with which the server has closed the socket between two requests.
    fatal_error: Mutex<Option<Error>>,
}

impl Socket {
    /// Logs in with the current password and certificates. The socket subscribes to `counter`.
    ///
    /// The error has the kind `Broken` if the server may be unreachable.
    pub(crate) async fn open(
        config: &PostgresConfig,
        address: &Address,
        counter: &watch::Sender<()>,
    ) -> Result<Self, StoreError> {
        let within = config.connect_timeout;
        let late =
            |_elapsed| broken(format!("no connection within {within:?} (`connect_timeout`)"));

        let began = Instant::now();
        let ips = timeout(within, address.resolve()).await.map_err(late)?;
        let route = config.tls.route(ips.map_err(|error| unresolved(&error))?);
        let remaining = within.saturating_sub(began.elapsed());

        let mut settings = config.client.clone();
        address.configure(&mut settings, &route.ips);
        // This timeout applies to each IP address of the host, and leaves time for a second one.
        settings.user(config.user()).connect_timeout(within / 2);

        let password = config.current_password().await?;
        if !password.is_empty() {
            settings.password(password);
        }

        if route.is_verified_by_default {
            settings.ssl_mode(SslMode::Require);
        } else {
            config.tls.warn_if_unverified(settings.get_ssl_mode(), address);
        }
        let tls = config.tls.connector(route.verification).await?;

        let login = Box::pin(Self::connect(&settings, address, tls, counter));
        timeout(remaining, login).await.map_err(late)?.map_err(|error| {
            let refusal = unverified_public_server(&error).filter(|_| route.is_verified_by_default);
            refusal.unwrap_or_else(|| classify(&error, config))
        })
    }

    async fn connect(
        settings: &tokio_postgres::Config,
        address: &Address,
        tls: MakeRustlsConnect,
        counter: &watch::Sender<()>,
    ) -> Result<Self, Error> {
        let (client, mut connection) = Box::pin(settings.connect(tls.clone())).await?;

        let messages = Arc::<Messages>::default();
        let dropped = CancellationToken::new();
        let socket = Self {
            client,
            address: address.clone(),
            tls,
            messages: Arc::clone(&messages),
            _counted: counter.subscribe(),
            _stops_driver: dropped.clone().drop_guard(),
        };

        let driver = async move {
            while let Some(message) = poll_fn(|cx| connection.poll_message(cx)).await {
                match message {
                    Ok(message) => messages.note(&message),
                    Err(error) => {
                        *lock(&messages.fatal_error) =
                            error.as_db_error().is_some().then_some(error);
                        break;
                    }
                }
            }
        };
        tokio::spawn(async move {
            tokio::select! {
                () = driver => {}
                () = async { dropped.cancelled().await; sleep(LOGOUT_WITHIN).await } => {}
            }
        });

        // A pooler may refuse a login only now. The login's warnings also arrive first, and so belong to no request.
        socket.client.batch_execute("").await?;
        Ok(socket)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    pub(crate) fn owner(&self) -> Weak<Notify> {
        Weak::clone(&lock(&self.messages.owner))
    }

    pub(crate) fn set_owner(&self, owner: Weak<Notify>) {
        *lock(&self.messages.owner) = owner;
    }

    pub(crate) async fn run(&self, request: Request<'_>) -> Result<Reply, Error> {
        *lock(&self.messages.warning) = None;
        lock(&self.messages.other_warnings).clear();

        // The client reports only that the socket is closed.
        let with_cause = |error| lock(&self.messages.fatal_error).take().unwrap_or(error);
        self.send(request).await.map_err(with_cause)
    }

    async fn send(&self, request: Request<'_>) -> Result<Reply, Error> {
        match request {
            Request::Statement(statement, arguments) => {
                let arguments: Vec<_> = arguments.iter().map(|argument| argument.typed()).collect();
                // The statement is unnamed, because a pooler may send the next one to another server process.
                Ok(Reply(self.client.query_typed(statement, &arguments).await?.pop()))
            }
            Request::Script(script) => {
                self.client.batch_execute(script).await.map(|()| Reply(None))
            }
        }
    }

    /// Fails if the last request's wait for the standby was cancelled. Its commit succeeds then, with only a warning.
    pub(crate) fn check_confirmed(&self) -> Result<(), StoreError> {
        let warning = lock(&self.messages.warning).take();
        match warning.filter(|_| !is_mutated("PostgreSQL's warning is ignored")) {
            Some(warning) => Err(broken(format!("cannot confirm the request: {warning}"))),
            None => Ok(()),
        }
    }

    /// Returns the last request's warnings, except for the one that `check_confirmed` reports.
    pub(crate) fn take_warnings(&self) -> Vec<DbError> {
        mem::take(&mut lock(&self.messages.other_warnings))
    }

    /// Waits until an abandoned request has ended. Returns `false` if the socket has failed.
    pub(crate) async fn drain(&self) -> bool {
        self.client.batch_execute("").await.is_ok()
    }

    /// Asks the server to cancel the running request.
    pub(crate) async fn cancel(&self) {
        if !is_mutated("abandoned call is not cancelled") {
            drop(Box::pin(cancel(&self.client.cancel_token(), &self.address, &self.tls)).await);
        }
    }
}

impl Messages {
    fn note(&self, message: &AsyncMessage) {
        if let AsyncMessage::Notice(notice) = message {
            if may_report_cancelled_wait(notice) {
                *lock(&self.warning) = Some(notice.message().to_owned());
            } else {
                tracing::debug!(target: LOG, notice = notice.message(), "the server sent a notice");
                if notice.parsed_severity() == Some(Severity::Warning) {
                    lock(&self.other_warnings).push(notice.clone());
                }
            }
        } else if let Some(owner) = lock(&self.owner).upgrade() {
            owner.notify_one();
        }
    }
}

/// That warning has no code of its own, and its text may be translated, so its source identifies it. A warning without
/// a source counts too, because a proxy may have removed the field.
fn may_report_cancelled_wait(notice: &DbError) -> bool {
    let is_warning = notice
        .parsed_severity()
        .map_or_else(|| notice.severity() != "NOTICE", |severity| severity == Severity::Warning);
    let has_source = notice.routine().is_none_or(|routine| routine.starts_with("SyncRep"));

    is_warning && (has_source || notice.message().contains("synchronous replication"))
}
