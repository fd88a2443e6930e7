//! Tests of the HTTP API over TLS.

use std::{fs, path::Path, process::Output};

use super::{
    command::{member, shell},
    process::{Agent, pogo, wait_for},
    reload::{ALLOW_SHELL, Member},
};
use pogo::{Supervisor, http};
use pogo_runtime::internal;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

/// Generates a self-signed CA certificate for `name`, as `openssl req -x509` does.
fn certificate(directory: &Path, name: &str) -> [String; 2] {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key).unwrap().pem();
    [("cert", certificate), ("key", key.serialize_pem())].map(|(what, pem)| {
        let file = directory.join(format!("{name}.{what}"));
        fs::write(&file, pem).unwrap();
        file.to_str().unwrap().to_owned()
    })
}

fn ask(url: &str, args: &[&str]) -> (Output, String) {
    let output = pogo(args).args(["--http", url]).output().unwrap();
    let message = [output.stdout.as_slice(), &output.stderr].concat();
    (output, String::from_utf8(message).unwrap())
}

#[test]
fn https_works_for_clients_and_between_agents() {
    let dir = tempfile::tempdir().unwrap();
    let [cert, key] = certificate(dir.path(), "127.0.0.1");
    let tls = ["--http-cert", &cert, "--http-key", &key];
    let one = Agent::spawn(member(dir.path(), "one", "gossip://127.0.0.1:0").args(tls));
    let backend = format!("gossip://127.0.0.1:0?seeds={}", one.gossip_address());
    let two = Agent::start(&[&["--name", "two", "--backend", &backend][..], &tls].concat());
    let url = format!("https://{}", two.address);
    let args = shell("echo here; read x < /dev/zero").to_string();
    let start = ["start", "p", "--kind", "command", "--args", &args, "--wait", "20s"];
    let (output, message) = ask(&url, &[&start[..], &["--http-ca", &cert]].concat());
    assert!(output.status.success(), "{message}");
    wait_for("the other member serves the output", || {
        ask(&url, &["logs", "p", "--http-ca", &cert]).1.contains("stdout here").then_some(())
    });

    let [other, _] = certificate(dir.path(), "localhost");
    let plain = Agent::alone();
    for (url, ca, reason) in [
        (url.clone(), None, "--http-ca FILE"),
        (url.clone(), Some(&other), "is not signed by a CA in the --http-ca file"),
        (url.replace("127.0.0.1", "localhost"), Some(&cert), "is not valid for localhost"),
        (format!("http://{}", two.address), None, "use an https:// address"),
        (format!("https://{}", plain.address), Some(&cert), "does not use HTTPS"),
    ] {
        let ca = ca.map(|file| ["--http-ca", file.as_str()]);
        let args = [&["members"][..], ca.as_ref().map_or_default(|it| &it[..])].concat();
        let (output, message) = ask(&url, &args);
        assert_eq!(output.status.code(), Some(1), "{message}");
        assert!(message.contains(reason), "{reason}: {message}");
    }
}

/// Starts a member that closes all log streams from its peers, so that they fall back to HTTPS.
async fn https_only_member(name: &str, [cert, key]: &[String; 2]) -> (String, http::Server) {
    let mut settings = http::Settings::default();
    settings.certificates =
        Some(http::Certificates::read(cert.as_ref(), key.as_ref(), None).unwrap());
    settings.output.write(
        &"job".parse().unwrap(),
        (name, 1),
        http::Pen::Stdout,
        format!("from {name}"),
    );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let url = format!("https://{address}");
    let builder = Supervisor::builder("logs").backend("memory://https-logs").name(name);
    let supervisor = builder.http(url.clone()).start().await.unwrap();
    supervisor.ready().await.unwrap();
    // The first acceptor receives every stream.
    let mut streams = internal::accept_raw_streams(&supervisor);
    tokio::spawn(async move { while streams.recv().await.is_some() {} });
    let interface = http::Interface::new(address, settings);
    interface.open(supervisor.over());
    (url, interface.serve(listener))
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_fall_back_to_https_and_verify_the_peer() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [shared, other] = dirs.each_ref().map(|dir| certificate(dir.path(), "127.0.0.1"));
    let _peers =
        [https_only_member("trusted", &shared).await, https_only_member("untrusted", &other).await];
    let (url, _server) = https_only_member("reader", &shared).await;
    let text = wait_for("both peers are queried", || {
        let (_, text) = ask(&url, &["logs", "job", "--http-ca", &shared[0]]);
        (text.contains("from trusted") && text.contains("cannot reach untrusted")).then_some(text)
    });
    assert!(!text.contains("from untrusted"), "{text}");
}

#[test]
fn renewed_certificate_is_served_after_a_reload_unless_its_key_does_not_match() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [[cert, key], [new_cert, new_key]] =
        dirs.each_ref().map(|dir| certificate(dir.path(), "127.0.0.1"));
    let old_cert = format!("{cert}.old");
    fs::copy(&cert, &old_cert).unwrap();
    let member = Member::start("a", "memory://x", "", &["--http-cert", &cert, "--http-key", &key]);
    let members = |ca: &str| {
        ask(&format!("https://{}", member.agent.address), &["members", "--json", "--http-ca", ca])
    };

    fs::copy(&new_cert, &cert).unwrap();
    assert!(!member.reload(ALLOW_SHELL));
    let (output, listing) = members(&old_cert);
    assert!(output.status.success() && !listing.contains("\"command\""), "{listing}");

    fs::copy(&new_key, &key).unwrap();
    assert!(member.reload(ALLOW_SHELL));
    let (output, listing) = members(&new_cert);
    assert!(output.status.success() && listing.contains("\"command\""), "{listing}");
    assert!(!members(&old_cert).0.status.success());
}
