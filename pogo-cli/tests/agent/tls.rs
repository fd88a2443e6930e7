//! Tests of the HTTP API over TLS.

use std::{fs, path::Path, process::Output};

use super::{
    command::{member, shell},
    process::{Agent, pogo, wait_for},
};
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
        let args = [&["members"][..], ca.as_ref().map(|it| &it[..]).unwrap_or_default()].concat();
        let (output, message) = ask(&url, &args);
        assert_eq!(output.status.code(), Some(1), "{message}");
        assert!(message.contains(reason), "{reason}: {message}");
    }
}
