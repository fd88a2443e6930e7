use std::{
    future::{pending, ready},
    io::{
        self,
        ErrorKind::{
            self, ConnectionRefused, NotFound, Other, PermissionDenied, TimedOut, UnexpectedEof,
        },
    },
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, ReadBuf, duplex, join, sink},
    time::timeout,
};

use super::id;
use crate::calls::watch::{
    stream::{serve, until_suspected},
    view::Target,
};

const LONG: Duration = Duration::from_secs(600);

fn target() -> Target {
    Target { id: id(0), address: String::new() }
}

/// Each `Ok` is a stream that closes at once. Further dials time out.
async fn is_suspected(dials: &[Result<(), ErrorKind>]) -> bool {
    let mut dials = dials.iter().copied();
    let dial = || {
        let next = dials.next();
        async move {
            let Some(result) = next else { return pending().await };
            result.map(|()| duplex(1).0).map_err(Into::into)
        }
    };

    timeout(LONG, until_suspected(dial, &target())).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn only_a_refusal_directly_after_a_closed_stream_is_suspicious() {
    for gone in [ConnectionRefused, UnexpectedEof, NotFound] {
        assert!(is_suspected(&[Ok(()), Err(gone)]).await, "{gone}");
        assert!(!is_suspected(&[Err(gone), Err(gone)]).await, "{gone}");
    }
    for unclear in [TimedOut, PermissionDenied, Other] {
        assert!(!is_suspected(&[Ok(()), Err(unclear), Err(ConnectionRefused)]).await, "{unclear}");
    }
    assert!(!is_suspected(&[Ok(()), Ok(())]).await);
}

#[tokio::test(start_paused = true)]
async fn stream_stays_open_only_while_its_watcher_sends_keepalives() {
    let (ours, theirs) = duplex(8);
    tokio::spawn(serve(theirs));
    let mut stream = Some(ours);
    let dial = || ready(stream.take().ok_or_else(|| ConnectionRefused.into()));
    timeout(LONG, until_suspected(dial, &target())).await.unwrap_err();

    let (_silent, theirs) = duplex(8);
    timeout(LONG, serve(theirs)).await.unwrap();
}

/// The reading half of a stream that has failed.
struct Failed(ErrorKind);

impl AsyncRead for Failed {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(Err(self.0.into()))
    }
}

#[tokio::test(start_paused = true)]
async fn silent_stream_is_replaced_and_is_no_evidence_of_an_exit() {
    for (failures, is_suspected) in [
        (&[TimedOut][..], false),
        (&[UnexpectedEof, TimedOut], false),
        (&[TimedOut, UnexpectedEof], true),
    ] {
        // Each stream fails in its own way, and later dials are refused.
        let mut streams = failures.iter().map(|kind| join(Failed(*kind), sink()));
        let dial = || ready(streams.next().ok_or_else(|| ConnectionRefused.into()));

        let result = timeout(LONG, until_suspected(dial, &target())).await;
        assert_eq!(result.is_ok(), is_suspected, "{failures:?}");
    }
}
