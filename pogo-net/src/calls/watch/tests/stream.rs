use std::{
    future::{pending, ready},
    io::{
        self,
        ErrorKind::{
            self, ConnectionRefused, NotFound, Other, PermissionDenied, TimedOut, UnexpectedEof,
        },
    },
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};

use pogo_core::membership::Symptom;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf, duplex, join, sink},
    time::timeout,
};

use super::{id, pass};
use crate::calls::watch::{
    stream::{serve, until_suspected},
    suspicion::SuspectList,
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

    timeout(LONG, until_suspected(dial, &target(), &SuspectList::default())).await.is_ok()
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
    timeout(LONG, until_suspected(dial, &target(), &SuspectList::default())).await.unwrap_err();

    let (_silent, theirs) = duplex(8);
    timeout(LONG, serve(theirs)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn member_is_listed_as_silent_only_while_it_is_frozen_after_an_echo() {
    let (ours, theirs) = duplex(64);
    let mut stream = Some(ours);
    let dial = || ready(stream.take().ok_or_else(|| ConnectionRefused.into()));
    let list = SuspectList::default();
    let symptom = || list.borrow().get(&id(0)).copied();

    // The member runs only while `serving` is polled.
    let script = async {
        let period = Duration::from_millis(3500);
        let mut serving = pin!(serve(theirs));
        pass(period).await;
        assert_eq!(symptom(), None, "a member of 0.8.0 is no suspect");

        for _ in 0..2 {
            timeout(period, &mut serving).await.unwrap_err();
            assert_eq!(symptom(), None);
            pass(period).await;
            assert_eq!(symptom(), Some(Symptom::Silent));
        }
    };

    let target = target();
    tokio::select! {
        () = until_suspected(dial, &target, &list) => panic!("silence is no evidence of an exit"),
        () = script => {}
    }
}

#[tokio::test(start_paused = true)]
async fn keepalive_of_the_previous_release_gets_no_echo() {
    let (mut ours, theirs) = duplex(8);
    tokio::spawn(serve(theirs));

    ours.write_u8(0).await.unwrap();
    timeout(Duration::from_secs(5), ours.read_u8()).await.unwrap_err();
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

        let result = timeout(LONG, until_suspected(dial, &target(), &SuspectList::default())).await;
        assert_eq!(result.is_ok(), is_suspected, "{failures:?}");
    }
}
