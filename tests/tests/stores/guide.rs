//! Follows the commands of the guide's service on PostgreSQL. Only the addresses differ, and the test replaces `psql` and `curl`.

use std::{future::ready, time::Duration};

use pogo_conformance::free_address;
use rustix::process::Signal;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::Command,
};

use crate::{
    postgres::PostgresServer,
    strict::Process,
    support::{output, program},
    wait::eventually,
};

const PAGE: &str = include_str!("../../../docs/guide/service.md");
const MIGRATION: &str = include_str!("../../../examples/shop/migration.sql");
const WITHIN: Duration = Duration::from_secs(60);

/// Returns the rest of each line of `page` that begins with `command`, and the comment at its end.
fn commands<'a>(page: &'a str, command: &str) -> Vec<(&'a str, &'a str)> {
    let lines = page.lines().filter_map(|line| line.strip_prefix(command));
    let parts = lines.map(|line| line.split_once(" # ").unwrap_or((line, "")));
    let found: Vec<_> = parts.map(|(arguments, comment)| (arguments.trim(), comment)).collect();

    assert!(!found.is_empty(), "the page has no command {command:?}");
    found
}

/// Sends the request that `curl` would send with these arguments, and returns the body of the response.
pub(crate) async fn curl(arguments: &str) -> Result<String, String> {
    let (options, url) = arguments.rsplit_once(' ').unwrap_or(("", arguments));
    let (address, path) = url.split_once('/').unwrap();
    let method = if options.is_empty() { "GET" } else { "POST" };
    let body = options.strip_prefix("--json ").unwrap_or_default().trim_matches('\'');
    let request = format!(
        "{method} /{path} HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );

    let mut stream = TcpStream::connect(address).await.map_err(|error| error.to_string())?;
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();

    Ok(response.split_once("\r\n\r\n").unwrap().1.to_owned())
}

async fn responds(arguments: &str, expected: &str) {
    eventually(arguments, WITHIN, || async {
        let body = curl(arguments).await?;
        if body.trim() == expected { Ok(()) } else { Err(body) }
    })
    .await;
}

async fn shows(server: &PostgresServer, query: &str, expected: &str) {
    eventually(query, WITHIN, || async {
        let rows = server.sql(query).await;
        if rows == expected { Ok(()) } else { Err(rows) }
    })
    .await;
}

async fn pogo(api: &str, arguments: &str) -> String {
    let mut command = Command::new(program("pogo"));
    command.args(arguments.split(' ')).env("POGO_HTTP", api);
    output(command).await.unwrap()
}

/// Starts the member of a line `LISTEN=ADDRESS cargo run -- "$DATABASE_URL"`, and waits until it is ready.
async fn start_member(line: &str, database: &str) -> Process {
    let address = line.strip_suffix(r#" cargo run -- "$DATABASE_URL""#).unwrap();
    let mut command = std::process::Command::new(program("examples/shop"));
    command.arg(database);
    let member = Process::spawn(command.env("LISTEN", address).env("DATABASE_URL", database));

    responds(&format!("{address}/pogo/readyz/rollout"), "ready").await;
    member
}

#[tokio::test]
async fn shop_works_as_the_guide_describes() {
    let page = (3000..=3001).fold(PAGE.to_owned(), |page, port| {
        page.replace(&format!("127.0.0.1:{port}"), &free_address().unwrap().to_string())
    });
    let (api, _) = commands(&page, "export POGO_HTTP=")[0];
    let server = PostgresServer::start().await;
    let database = format!("postgres://shop@{}/shop", server.endpoint());

    // The fixture gives the role unusual defaults, which the shop's own queries do not expect.
    server.sql("ALTER ROLE shop RESET ALL").await;
    server.sql(&format!("SET ROLE shop; {MIGRATION}")).await;

    let mut members = Vec::new();
    for ((line, _), query) in commands(&page, "LISTEN=").into_iter().zip(["", "?sslmode=disable"]) {
        members.push(start_member(line, &format!("{database}{query}")).await);
    }

    let (currencies, _) = commands(&page, "psql \"$DATABASE_URL\" -c ")[0];
    server.sql(currencies.trim_matches('"')).await;
    shows(&server, "SELECT count(*) FROM rates WHERE rate > 0 AND token > 0", "2").await;

    // The last request reads the order, whose payment completes in the background.
    let mut requests = commands(&page, "curl ");
    let (read, paid) = requests.pop().unwrap();
    for (write, expected) in requests {
        assert_eq!(curl(write).await.unwrap(), expected, "{write}");
    }
    responds(read, paid).await;
    shows(&server, "SELECT * FROM sales", "17|250").await;

    for (arguments, _) in commands(&page, "pogo ") {
        if !arguments.starts_with('=') {
            pogo(api, arguments).await;
        }
    }
    assert_eq!(server.sql("SELECT max(total_cents) FROM reports").await, "250");

    let first = &mut members[0];
    first.signal(Signal::TERM);
    let exit = eventually("the first member exits", WITHIN, || ready(first.end().ok_or(()))).await;
    assert!(exit.success(), "{exit}: {:#?}", first.since(None));
    responds(read, paid).await;

    // A row with a higher token stands for the write of a successor.
    server.sql("UPDATE rates SET rate = 2, token = 1e20 - 1").await;
    let second = &members[1];
    eventually("the workers are fenced", WITHIN, || {
        ready(second.last("a newer worker has written it").ok_or_else(|| second.since(None)))
    })
    .await;
    assert_eq!(server.sql("SELECT count(*) FROM rates WHERE rate = 2").await, "2");
}
