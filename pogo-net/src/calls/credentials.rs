//! Authenticates call connections, with a pre-shared key or with key pairs.

use std::io;

use pogo_core::id::ClusterName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::CallsConfig;
use crate::{
    stream::{
        Authenticated, Failed, SecureStream, SecurityContexts, accept_after_head, dial_handshake,
    },
    wire::{
        HEAD_BYTES, HELLO_BYTES, Reject, SecurityContext,
        noise::key_pair::{self, KeyPair, PublicKey},
    },
};

/// The means by which a listener and its members authenticate. At least one is set.
#[derive(Debug)]
pub(super) struct Credentials {
    /// The pre-shared keys, or plaintext mode. `None` if only the store's keys are trusted.
    shared: Option<SecurityContext>,
    /// Set if the store's keys are trusted.
    key_pair: Option<KeyPair>,
}

impl Credentials {
    pub(super) fn new(config: &CallsConfig, cluster: &ClusterName) -> io::Result<Self> {
        let trusts_only_store = config.trusts_store && config.keys.is_none();
        let shared = (!trusts_only_store)
            .then(|| SecurityContext::for_listener(cluster, config.keys.clone(), config.bind.ip()))
            .transpose()?
            .map(|security| security.for_calls());
        let key_pair = config.trusts_store.then(|| KeyPair::generate(cluster)).transpose()?;

        Ok(Self { shared, key_pair })
    }

    /// Returns the key to publish in the store, if any.
    pub(super) fn public_key(&self) -> Option<PublicKey> {
        self.key_pair.as_ref().map(|it| it.public)
    }

    /// Authenticates an inbound connection. If the caller has used a key pair, returns its public
    /// key, which has not been compared with the store yet.
    pub(super) async fn accept(
        &self,
        mut tcp: TcpStream,
    ) -> io::Result<(SecureStream, Option<PublicKey>)> {
        tcp.set_nodelay(true)?;
        let head = read_array(&mut tcp).await?;

        if let Some(key_pair) = self.key_pair.as_ref().filter(|_| head == key_pair::HEAD) {
            let (stream, caller) = accept_with_key_pair(tcp, key_pair).await?;
            return Ok((stream, Some(caller)));
        }

        let Some(calls) = &self.shared else {
            // Closing with unread data would reset the connection, and could lose the rejection.
            read_array::<{ HELLO_BYTES - HEAD_BYTES }>(&mut tcp).await?;
            tcp.write_all(&Reject::Key.answer()).await?;
            return Err(io::Error::other("the caller does not use a key from the store"));
        };

        match accept_after_head(tcp, head, SecurityContexts { links: None, calls }).await {
            Ok((authenticated, _)) => Ok((SecureStream::new(authenticated), None)),
            Err(Some(refusal)) => Err(io::Error::other(refusal)),
            Err(None) => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }

    /// Opens an authenticated connection. Uses key pairs if this side has one, and the callee has
    /// `published` a key.
    pub(super) async fn dial(
        &self,
        address: &str,
        published: Option<PublicKey>,
    ) -> io::Result<SecureStream> {
        if let (Some(key_pair), Some(callee)) = (&self.key_pair, &published) {
            let tcp = TcpStream::connect(address).await?;
            return dial_with_key_pair(tcp, key_pair, callee).await.map_err(|error| {
                let reason =
                    format!("the process at this address did not prove the member's key ({error})");
                io::Error::new(error.kind(), reason)
            });
        }

        let Some(shared) = &self.shared else {
            return Err(io::Error::other(
                "the store lists no key of the member: set `calls_trust=store` in its URL",
            ));
        };

        let tcp = TcpStream::connect(address).await?;
        match dial_handshake(tcp, shared).await {
            Ok(authenticated) => Ok(SecureStream::new(authenticated)),
            Err(failed) => Err(describe_failure(failed, published.is_some())),
        }
    }
}

fn describe_failure(failed: Failed, callee_trusts_store: bool) -> io::Error {
    match failed {
        Failed::Rejected(Reject::Key | Reject::KeyMissing | Reject::KeyUnwanted) => {
            io::Error::other(if callee_trusts_store {
                "the member expects a key from the store: set `calls_trust=store` in the caller's URL"
            } else {
                "the member has another `calls_key`: give every member the same file"
            })
        }
        Failed::Rejected(reject) => io::Error::other(reject),
        Failed::Broke(error) => error,
    }
}

async fn accept_with_key_pair(
    mut tcp: TcpStream,
    key_pair: &KeyPair,
) -> io::Result<(SecureStream, PublicKey)> {
    let first = read_array(&mut tcp).await?;
    let (responder, second) = key_pair.respond(&first).map_err(noise_error)?;
    tcp.write_all(&second).await?;

    let last = read_array(&mut tcp).await?;
    let (caller, (sealer, opener)) = responder.finish(&last).map_err(noise_error)?;

    Ok((SecureStream::new(Authenticated { tcp, sealer, opener }), caller))
}

async fn dial_with_key_pair(
    mut tcp: TcpStream,
    key_pair: &KeyPair,
    callee: &PublicKey,
) -> io::Result<SecureStream> {
    let (initiator, first) = key_pair.initiate(callee).map_err(noise_error)?;
    tcp.set_nodelay(true)?;
    tcp.write_all(&[key_pair::HEAD.as_slice(), &first].concat()).await?;

    let second = read_array(&mut tcp).await?;
    let (last, (sealer, opener)) = initiator.finish(&second).map_err(noise_error)?;
    tcp.write_all(&last).await?;

    Ok(SecureStream::new(Authenticated { tcp, sealer, opener }))
}

#[expect(clippy::needless_pass_by_value, reason = "passed directly to `map_err`")]
fn noise_error(error: snow::Error) -> io::Error {
    io::Error::other(error.to_string())
}

async fn read_array<const N: usize>(tcp: &mut TcpStream) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    tcp.read_exact(&mut bytes).await?;
    Ok(bytes)
}
