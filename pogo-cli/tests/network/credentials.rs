//! Tests that credentials reach only the right peers. Each test has a namespace without a route to any other machine.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream, UdpSocket},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use crate::{agent::Agent, namespace::Namespace, wait::eventually};

/// A documentation address, which counts as public.
const PUBLIC: &str = "203.0.113.1";
const PRIVATE: &str = "10.0.0.1";
const TOKEN: &str = "made-up-token";
const WITHIN: Duration = Duration::from_secs(30);

/// Creates a machine that has both addresses, and a name for each of them and for both.
fn machine() -> Namespace {
    let machine = Namespace::new();
    machine.ip([PUBLIC, PRIVATE].map(|ip| format!("addr add {ip}/32 dev lo")));
    machine.file("hosts", &format!("{PUBLIC} public both\n{PRIVATE} private both\n"));
    machine.file("host.conf", "multi on\n");
    machine
}

/// Returns a `pogo` command that inherits no settings.
fn pogo(machine: &Namespace, args: &[&str]) -> Command {
    let mut command = machine.program(env!("CARGO_BIN_EXE_pogo"));
    command.args(args).env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Runs a command that must fail, and returns its standard error.
fn error_of(machine: &Namespace, command: Command) -> String {
    let output = machine.start(command).wait_with_output().unwrap();
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Passes each connection to `port` of the machine to `respond`.
fn serve(machine: &Namespace, port: u16, respond: impl Fn(TcpStream) + Send + 'static) {
    let listener = machine.inside(move || TcpListener::bind(("0.0.0.0", port)).unwrap());
    thread::spawn(move || listener.incoming().flatten().for_each(respond));
}

#[test]
fn token_goes_to_a_public_address_in_plain_text_only_on_request() {
    let machine = machine();
    let (sender, requests) = mpsc::channel();
    serve(&machine, 7900, move |mut stream| {
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        sender.send(lines.take_while(|line| !line.is_empty()).collect::<String>()).unwrap();
        drop(stream.write_all(b"HTTP/1.1 418 Teapot\r\ncontent-length: 0\r\n\r\n"));
    });

    for (target, is_sent) in [
        ("public:7900", false),
        ("public:7900/pogo", false),
        ("http://public:7900", true),
        ("http://public:7900/pogo", true),
        ("private:7900", true),
    ] {
        let mut command = pogo(&machine, &["members", "--http", target]);
        command.env("POGO_HTTP_TOKEN", TOKEN);
        let error = error_of(&machine, command);

        assert_eq!(requests.recv().unwrap().contains(TOKEN), is_sent, "{target}: {error}");
        for remedy in [format!("--http https://{target}"), format!("--http http://{target}")] {
            assert_eq!(error.contains(&remedy), !is_sent, "{target}: {error}");
        }
    }
}

#[test]
fn exhausted_ports_do_not_turn_off_the_check_of_users() {
    let machine = machine();
    let directory = tempfile::tempdir().unwrap();
    // Only one ephemeral port remains.
    machine.inside(|| fs::write("/proc/sys/net/ipv4/ip_local_port_range", "40000 40000").unwrap());

    let schemes = ["gossip"].into_iter().chain(cfg!(feature = "libp2p").then_some("libp2p"));
    for scheme in schemes {
        let backend = format!("{scheme}://127.0.0.1:7946");
        let assert_refused = |name: &str| {
            let log = directory.path().join(format!("{scheme}-{name}"));
            let mut command = machine.program(env!("CARGO_BIN_EXE_pogo"));
            command.args(["agent", "--backend", &backend]).env_remove("POGO_ACCEPT_LOCAL_CLIENTS");

            let mut agent = Agent::run(&machine, command, &log);
            let status = eventually("the agent exits", WITHIN, || {
                agent.process.try_wait().unwrap().ok_or_else(|| agent.log())
            });
            assert!(
                !status.success() && agent.log().contains("free some ports"),
                "{}",
                agent.log()
            );
        };

        let tcp = machine.inside(|| TcpListener::bind("127.0.0.1:0").unwrap());
        assert_refused("tcp");
        drop(tcp);

        let _udp = machine.inside(|| UdpSocket::bind("127.0.0.1:0").unwrap());
        assert_refused("udp");
    }
}

#[cfg(all(feature = "postgres", feature = "tls"))]
mod postgres {
    use std::{
        io::{self, Read},
        sync::Arc,
    };

    use rustls::{ServerConfig, ServerConnection, StreamOwned, crypto::aws_lc_rs};

    use super::*;

    /// The error with which the mock servers answer a login. A client that shows it would have sent its password.
    const LOGIN: &str = "the login has arrived";

    fn read_message(stream: &mut impl Read) -> io::Result<()> {
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize - 4])
    }

    fn refuse_login(mut stream: impl Read + Write) -> io::Result<()> {
        read_message(&mut stream)?;

        let fields = format!("SFATAL\0C28P01\0M{LOGIN}\0\0");
        let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
        stream.write_all(&[b"E".as_slice(), &length, fields.as_bytes()].concat())?;
        stream.flush()
    }

    /// Answers the request for TLS, and then the login.
    fn respond(mut stream: TcpStream, tls: Option<Arc<ServerConfig>>) -> io::Result<()> {
        read_message(&mut stream)?;

        let Some(tls) = tls else {
            stream.write_all(b"N")?;
            return refuse_login(stream);
        };
        stream.write_all(b"S")?;
        refuse_login(StreamOwned::new(ServerConnection::new(tls).unwrap(), stream))
    }

    /// Starts a mock server without TLS on port 1, and one with TLS on port 2. Returns the certificate of the second.
    fn start_servers(machine: &Namespace) -> String {
        let identity = rcgen::generate_simple_self_signed(["public".to_owned()]).unwrap();
        let key = identity.signing_key.serialize_der().try_into().unwrap();
        let tls = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![identity.cert.der().clone()], key);
        let tls = Arc::new(tls.unwrap());

        serve(machine, 1, |stream| drop(respond(stream, None)));
        serve(machine, 2, move |stream| drop(respond(stream, Some(Arc::clone(&tls)))));
        identity.cert.pem()
    }

    #[test]
    fn server_at_a_public_address_is_verified_unless_a_mode_is_set() {
        let machine = machine();
        let directory = tempfile::tempdir().unwrap();
        let [own, other] = ["own", "other"].map(|name| directory.path().join(name));
        fs::write(&own, start_servers(&machine)).unwrap();
        let unrelated = rcgen::generate_simple_self_signed(["other".to_owned()]).unwrap();
        fs::write(&other, unrelated.cert.pem()).unwrap();

        for (server, roots, expected) in [
            ("public:1", &own, "`sslmode=disable` to allow plain text"),
            ("public:2", &other, "`sslmode=require` to encrypt without verification"),
            ("203.0.113.1:2", &own, "`sslmode=require` to encrypt without verification"),
            ("public:2", &own, LOGIN),
            ("public:1?sslmode=prefer", &other, LOGIN),
            ("public:2?sslmode=require", &other, LOGIN),
            ("private:1", &other, LOGIN),
            ("private:2", &other, LOGIN),
            ("both:1", &other, LOGIN),
        ] {
            let url = format!("postgres://shop:sesame@{server}");
            let mut command = pogo(&machine, &["epoch", "--backend", &url]);
            command.env("SSL_CERT_FILE", roots).env("HOME", directory.path());

            let error = error_of(&machine, command);
            assert!(error.contains(expected), "{server}: {error}");
        }
    }
}
