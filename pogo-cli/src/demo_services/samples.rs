//! Sample services on loopback for the demo: three healthy, one slow and one flaky.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use http_body_util::Full;
use hyper::{Request, Response, StatusCode, body::Bytes, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::kinds::service_monitor::{Service, ServiceError, Target};

/// Running sample services, which stop when this is dropped.
#[derive(Debug)]
pub(crate) struct LocalServices {
    services: Vec<Service>,
    servers: JoinSet<()>,
}

/// The behaviour of a sample HTTP server.
#[derive(Debug, Clone, Copy)]
enum Behaviour {
    /// Responds immediately.
    Healthy,
    /// Responds after a delay.
    Slow(Duration),
    /// Responds with 503 during the last part of each period.
    Flaky { since: Instant, period: Duration, healthy: Duration },
}

impl LocalServices {
    /// Starts the services, configured to be probed every `interval`.
    ///
    /// # Errors
    /// Fails if a loopback port cannot be bound.
    pub(crate) async fn open(interval: Duration) -> io::Result<Self> {
        let mut local = Self { services: Vec::new(), servers: JoinSet::new() };
        for name in ["echo-1", "echo-2"] {
            let (listener, address) = listen().await?;
            local.servers.spawn(serve_tcp(listener));
            local.add(name, Target::tcp(&address.to_string()), interval)?;
        }
        let flaky = Behaviour::Flaky {
            since: Instant::now(),
            period: Duration::from_secs(9),
            healthy: Duration::from_secs(6),
        };
        let behaviours = [
            ("web", Behaviour::Healthy),
            ("web-slow", Behaviour::Slow(Duration::from_millis(120))),
            ("web-flaky", flaky),
        ];
        for (name, behaviour) in behaviours {
            let (listener, address) = listen().await?;
            local.servers.spawn(serve_http(listener, behaviour));
            local.add(name, Target::http(&format!("http://{address}/"), None), interval)?;
        }
        Ok(local)
    }

    /// Returns the monitor arguments for each service.
    pub(crate) fn services(&self) -> &[Service] {
        &self.services
    }

    fn add(
        &mut self,
        name: &str,
        target: Result<Target, ServiceError>,
        interval: Duration,
    ) -> io::Result<()> {
        let service =
            target.and_then(|target| Service::new(name, target)).map_err(io::Error::other)?;
        self.services.push(service.interval(interval));
        Ok(())
    }
}

async fn listen() -> io::Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    Ok((listener, address))
}

/// Runs a TCP echo server.
async fn serve_tcp(listener: TcpListener) {
    let mut open = JoinSet::new();
    loop {
        let stream = next(&listener, &mut open).await;
        open.spawn(async move {
            let (mut from, mut to) = stream.into_split();
            // Every echo ends with the client disconnecting, so ignore errors.
            drop(tokio::io::copy(&mut from, &mut to).await);
        });
    }
}

async fn serve_http(listener: TcpListener, behaviour: Behaviour) {
    let mut open = JoinSet::new();
    loop {
        let stream = next(&listener, &mut open).await;
        open.spawn(async move {
            let respond = service_fn(move |_: Request<_>| respond(behaviour));
            let server = http1::Builder::new()
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(stream), respond);
            // A client that disconnects during a response is not a server error.
            drop(server.await);
        });
    }
}

/// Accepts the next connection, and cleans up finished connection tasks while waiting.
async fn next(listener: &TcpListener, open: &mut JoinSet<()>) -> TcpStream {
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => return stream,
                // Most likely out of file descriptors. Wait for other connections to close.
                Err(_) => sleep(Duration::from_millis(50)).await,
            },
            Some(_) = open.join_next() => {}
        }
    }
}

async fn respond(behaviour: Behaviour) -> Result<Response<Full<Bytes>>, !> {
    if let Behaviour::Slow(delay) = behaviour {
        sleep(delay).await;
    }
    let mut response = Response::new(Full::new(Bytes::from_static(b"hello from pogo\n")));
    *response.status_mut() = status(behaviour, Instant::now());
    Ok(response)
}

fn status(behaviour: Behaviour, now: Instant) -> StatusCode {
    match behaviour {
        Behaviour::Healthy | Behaviour::Slow(_) => StatusCode::OK,
        Behaviour::Flaky { since, period, healthy } => {
            let into_period = now.duration_since(since).as_millis() % period.as_millis().max(1);
            if into_period < healthy.as_millis() {
                StatusCode::OK
            } else {
                StatusCode::SERVICE_UNAVAILABLE
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::service_monitor::probe;

    #[tokio::test]
    async fn every_local_service_answers_a_real_probe() {
        let local = LocalServices::open(Duration::from_secs(1)).await.unwrap();
        assert_eq!(local.services().len(), 5);
        for service in local.services() {
            let probe = probe(service).await;
            assert_eq!(probe.outcome, Ok(()), "{}", service.name());
            if service.name() == "web-slow" {
                assert!(probe.latency >= Duration::from_millis(120), "{probe:?}");
            }
        }
    }

    #[test]
    fn flaky_service_fails_at_the_end_of_each_period() {
        let since = Instant::now();
        let flaky = Behaviour::Flaky {
            since,
            period: Duration::from_secs(9),
            healthy: Duration::from_secs(6),
        };
        let at = |s| status(flaky, since + Duration::from_secs(s)).as_u16();
        assert_eq!([0, 5, 6, 8, 9, 14, 15].map(at), [200, 200, 503, 503, 200, 200, 503]);
    }
}
