//! A URL and an environment lead to the same server, user, database and use of TLS as in psql, or to a clear refusal.

use std::{env, fs, os::unix::fs::PermissionsExt};

use pogo_membership_postgres::Schema;
use pogo_test_support::postgres::FIND_PROGRAMS;
use tempfile::TempDir;
use tokio::process::Command;

use self::Expected::{BothRefuse, Like, Refused, Same};
use super::PostgresServer;
use crate::{
    etcd::Authority,
    support::{output, program},
};

#[derive(Debug, Clone, Copy)]
enum Expected {
    Same,
    /// Pogo logs in as psql does with this other URL.
    Like(&'static str),
    /// psql logs in, and Pogo's error has this text.
    Refused(&'static str),
    BothRefuse(&'static str),
}

/// Each case has its environment variables and its URL after the scheme, separated by spaces.
/// `{tls}` and `{plain}` are the ports of two servers, and `{socket}` is the socket directory of the first.
#[rustfmt::skip]
const CASES: &[(&str, Expected)] = &[
    // Servers
    ("shop@127.0.0.1:{tls}/shop", Same),
    ("shop@127.0.0.1:{plain}/postgres", Same),
    ("shop@127.0.0.1/shop?port={plain}", Same),
    ("shop@/shop?host={files},127.0.0.1&port={tls},{plain}", Same),
    ("shop@/shop?host={files},127.0.0.1&port={tls}", Same),
    ("shop@/shop?hostaddr=127.0.0.1&port={tls}", Same),
    ("shop@elsewhere.localhost:{tls}/shop?hostaddr=127.0.0.1", Same),
    ("shop@{encoded_socket}:{tls}/shop", Same),
    ("PGHOST=127.0.0.1 PGPORT={plain} PGUSER=shop PGDATABASE=postgres ", Same),
    ("PGHOSTADDR=127.0.0.1 PGPORT={tls} shop@/shop", Same),
    ("PGHOST={socket} PGPORT={tls} PGUSER=guarded PGDATABASE=postgres shop@127.0.0.1:{plain}/shop", Same),
    ("PGPORT={tls} shop@/shop?host={socket}", Refused("PGPORT would lead")),
    ("PGHOSTADDR=127.0.0.1 shop@{encoded_socket}:{tls}/shop", Refused("PGHOSTADDR would lead")),
    ("shop@127.0.0.1:{tls}/shop?port={plain}", Refused("the port could be")),
    ("PGSERVICE=other shop@127.0.0.1:{tls}", Refused("comes from PGSERVICE")),
    // Users and databases
    ("shop@127.0.0.1:{tls}", Same),
    ("127.0.0.1:{tls}/shop", Same),
    ("guarded@127.0.0.1:{tls}/shop?user=shop&dbname=postgres", Same),
    ("guarded:ses%61me@127.0.0.1:{tls}/shop", Same),
    ("PGUSER=guarded PGPASSWORD=sesame 127.0.0.1:{plain}/shop", Same),
    ("PGDATABASE=shop shop@127.0.0.1:{tls}", Same),
    ("PGOPTIONS=-crole=shop postgres@127.0.0.1:{tls}/shop", Same),
    ("PGDATABASE=postgres shop@127.0.0.1:{tls}", Refused("PGDATABASE would lead")),
    ("guarded@127.0.0.1:{tls}/shop?password=sesame", Refused("`password_file`")),
    ("PGPASSFILE={files}/passwords guarded@127.0.0.1:{tls}/shop", Refused("`.pgpass` is not read")),
    // TLS
    ("PGSSLMODE=disable shop@127.0.0.1:{tls}/shop", Same),
    ("PGSSLMODE=disable shop@127.0.0.1:{tls}/shop?ssl=true", Same),
    ("PGSSLMODE=verify-full shop@127.0.0.1:{tls}/shop?sslmode=disable", Same),
    ("PGSSLMODE=verify-full PGSSLROOTCERT={files}/ca shop@localhost:{tls}/shop?hostaddr=127.0.0.1", Same),
    ("PGSSLCERT={files}/cert PGSSLKEY={files}/key certified@127.0.0.1:{tls}/shop", Same),
    ("PGCHANNELBINDING=require guarded:sesame@127.0.0.1:{tls}/shop", Same),
    ("shop@/shop?host={socket}&port={tls}&sslmode=verify-ca", Same),
    ("shop@/shop?host={socket},127.0.0.1&port={tls},{plain}&sslmode=require", Same),
    ("shop@127.0.0.1:{tls}/shop?sslmode=allow", Like("shop@127.0.0.1:{tls}/shop?sslmode=prefer")),
    ("PGSSLMODE=verify-full PGSSLROOTCERT={files}/ca PGPASSWORD=sesame guarded@127.0.0.1:{plain}/shop", BothRefuse("`ssl = on`")),
    ("shop@localhost:{tls}/shop?hostaddr=127.0.0.1&sslrootcert={files}/ca", Same),
    ("shop@127.0.0.1:{plain}/shop?sslrootcert={files}/ca", Refused("`ssl = on`")),
    ("PGSSLROOTCERT={files}/ca shop@elsewhere.localhost:{tls}/shop?hostaddr=127.0.0.1", Refused("the name in the certificate")),
    ("shop@127.0.0.1:{plain}/shop?sslcert={files}/cert&sslkey={files}/key", Refused("`ssl = on`")),
    ("PGREQUIRESSL=1 shop@127.0.0.1:{plain}/shop", BothRefuse("`ssl = on`")),
    ("PGSSLMODE=require PGSSLROOTCERT={files}/other-ca shop@127.0.0.1:{tls}/shop", BothRefuse("not trusted")),
    ("PGSSLMODE=verify-full PGSSLROOTCERT={files}/ca shop@elsewhere.localhost:{tls}/shop?hostaddr=127.0.0.1", BothRefuse("the name in the certificate")),
    ("PGSSLMODE=strict shop@127.0.0.1:{tls}/shop", BothRefuse("comes from PGSSLMODE")),
    ("PGCHANNELBINDING=require shop@127.0.0.1:{plain}/shop", BothRefuse("`scram-sha-256`")),
    ("certified@127.0.0.1:{tls}/shop", BothRefuse("`sslcert`")),
    ("certified@127.0.0.1:{tls}/shop?sslmode=disable", BothRefuse("`hostssl`")),
    ("unencrypted@127.0.0.1:{tls}/shop", Refused("`sslmode=disable`")),
    ("PGSSLCRL={files}/revoked shop@127.0.0.1:{tls}/shop", Refused("comes from PGSSLCRL")),
    ("PGSSLMINPROTOCOLVERSION=TLSv1.3 shop@127.0.0.1:{tls}/shop", Refused("TLSv1.2")),
    // Other parameters
    ("shop@127.0.0.1:{tls}/shop?keepalives=1&keepalives_idle=5&keepalives_interval=2&keepalives_count=3", Same),
    ("shop@127.0.0.1:{tls}/shop?keepalives=0&tcp_user_timeout=9000&connect_timeout=30", Same),
    ("shop@127.0.0.1:{tls}/shop?gssencmode=disable&client_encoding=UTF8&target_session_attrs=read-write", Same),
    ("shop@127.0.0.1:{tls}/shop?client_encoding=LATIN1", Refused("UTF8")),
    ("shop@127.0.0.1:{tls}/shop?ssl-mode=disable&statement-cache-capacity=0", Like("shop@127.0.0.1:{tls}/shop?sslmode=disable")),
];
const ACCESS: &str = "hostssl all certified all cert\nhost all certified all reject\nhostssl all unencrypted all reject";
/// Describes the current login, and stores that description with each new cluster.
const RECORD_LOGINS: &str = "CREATE FUNCTION public.login() RETURNS text LANGUAGE sql AS $$ \
        SELECT concat_ws(' ', inet_server_addr(), current_setting('port'), session_user, current_user, current_database(), ssl) \
        FROM pg_stat_ssl WHERE pid = pg_backend_pid() $$; \
    ALTER TABLE pogo.clusters ADD login text DEFAULT public.login(); \
    GRANT pg_read_all_stats TO shop; GRANT USAGE ON SCHEMA pogo TO PUBLIC; GRANT ALL ON ALL TABLES IN SCHEMA pogo TO PUBLIC";

struct Fixture {
    tls: PostgresServer,
    plain: PostgresServer,
    files: TempDir,
    /// A connection to each database of each server.
    databases: Vec<tokio_postgres::Client>,
}

impl Fixture {
    async fn start() -> Self {
        let authority = Authority::new("ours");
        let tls = PostgresServer::start_local(Some(&authority), ACCESS).await;
        let plain = PostgresServer::start_local(None, "").await;

        let system_user = output(Command::new("whoami")).await.expect("the user has a name");
        for role in ["certified", "unencrypted", &system_user] {
            tls.sql(&format!("CREATE ROLE \"{role}\" LOGIN")).await;
        }

        let setup = Schema::default().sql_for(&[]) + RECORD_LOGINS;
        let mut databases = Vec::new();
        for (server, name) in
            [(&tls, "shop"), (&tls, "postgres"), (&plain, "shop"), (&plain, "postgres")]
        {
            let database = server.connect(name).await.expect("the server is ready");
            database.batch_execute(&setup).await.expect("the setup failed");
            databases.push(database);
        }

        let files = TempDir::new().expect("failed to create directory");
        let identity = authority.issue("certified");
        for (name, content) in [
            ("ca", authority.pem.as_str()),
            ("other-ca", &Authority::new("other").pem),
            ("cert", &identity.cert),
            ("key", &identity.key),
            ("passwords", "*:*:*:guarded:sesame"),
            (".pg_service.conf", "[other]\ndbname=postgres"),
        ] {
            let path = files.path().join(name);
            fs::write(&path, content).expect("failed to write file");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("chmod failed");
        }
        Self { tls, plain, files, databases }
    }

    /// Runs a command with only the environment of `case`, and with its URL as the last argument.
    async fn run(&self, mut command: Command, case: &str) -> Result<String, String> {
        let expand = |text: &str| {
            text.replace("{tls}", &self.tls.port())
                .replace("{plain}", &self.plain.port())
                .replace("{socket}", &self.tls.directory())
                .replace("{encoded_socket}", &self.tls.directory().replace('/', "%2F"))
                .replace("{files}", &self.files.path().display().to_string())
        };
        let (variables, url) = case.rsplit_once(' ').unwrap_or(("", case));

        command
            .env_clear()
            .env("HOME", self.files.path())
            .env("PATH", env::var("PATH").unwrap_or_default());
        for (name, value) in variables.split(' ').filter_map(|it| it.split_once('=')) {
            command.env(name, expand(value));
        }
        command.arg(format!("postgres://{}", expand(url)));

        let result = command.output().await.expect("failed to run the client");
        let [stdout, stderr] =
            [result.stdout, result.stderr].map(|it| String::from_utf8_lossy(&it).trim().to_owned());
        if result.status.success() { Ok(stdout) } else { Err(stderr) }
    }

    async fn login_of_psql(&self, case: &str) -> Result<String, String> {
        let mut command = Command::new("sh");
        command.args([
            "-c",
            &format!("{FIND_PROGRAMS}; exec psql -XAtw -c 'SELECT public.login()' \"$0\""),
        ]);
        self.run(command, case).await
    }

    async fn login_of_pogo(&self, case: &str) -> Result<String, String> {
        let mut command = Command::new(program("pogo"));
        command.args(["epoch", "--backend"]);
        self.run(command, case).await?;

        let mut logins: Vec<String> = Vec::new();
        for database in &self.databases {
            let rows = database.query("DELETE FROM pogo.clusters RETURNING login", &[]).await;
            logins.extend(rows.expect("the query failed").iter().map(|it| it.get(0)));
        }
        Ok(logins.join(", "))
    }
}

#[tokio::test]
async fn each_url_logs_in_as_psql_does_or_is_refused_with_the_reason() {
    let fixture = Fixture::start().await;
    let mut mismatches = Vec::new();

    for &(case, expected) in CASES {
        let psql =
            fixture.login_of_psql(if let Like(other) = expected { other } else { case }).await;
        let pogo = fixture.login_of_pogo(case).await;

        let is_expected = match (expected, &psql, &pogo) {
            (Same | Like(_), Ok(theirs), Ok(ours)) => theirs == ours,
            (Refused(reason), Ok(_), Err(error)) | (BothRefuse(reason), Err(_), Err(error)) => {
                error.contains(reason) && !error.contains("sesame")
            }
            _ => false,
        };
        if !is_expected {
            mismatches
                .push(format!("{case}: expected {expected:?}\n  psql: {psql:?}\n  Pogo: {pogo:?}"));
        }
    }

    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}
