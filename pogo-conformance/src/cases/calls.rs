//! Cases for the streams that carry calls between members.

use std::io;

use pogo_core::membership::{DownReason, Incoming, Stream};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc::Receiver,
};

use crate::{
    case_environment::World,
    failure::{Failure, Outcome, ensure},
    ground_truth::Fate,
    member::Member,
};

/// More than a typical frame or socket buffer holds.
const MESSAGE_BYTES: usize = 300_000;

fn listen(member: &Member) -> Outcome<Receiver<Incoming>> {
    let streams = member.presence.incoming_streams();
    streams
        .ok_or_else(|| Failure::new("the session accepts no streams, so every remote call fails"))
}

fn broken(error: &io::Error) -> Failure {
    Failure::new(format!("a stream between live members failed: {error}"))
}

/// Opens a stream, checks both directions, and returns the ends of `from` and `to`.
async fn connect(
    from: &Member,
    to: &Member,
    incoming: &mut Receiver<Incoming>,
) -> Outcome<[Stream; 2]> {
    let open = async { Ok(from.bounded("open_stream", from.presence.open_stream(&to.me)).await??) };
    let receive = async {
        let accepted = to.bounded("incoming_streams", incoming.recv()).await?;
        let accepted = accepted.ok_or_else(|| Failure::new("the incoming streams have ended"))?;
        accepted().map_err(|error| broken(&error))
    };
    let (mut opened, mut accepted) = tokio::try_join!(open, receive)?;

    from.bounded("stream", transfer(&mut opened, &mut accepted)).await??;
    to.bounded("stream", transfer(&mut accepted, &mut opened)).await??;
    Ok([opened, accepted])
}

async fn transfer(from: &mut Stream, to: &mut Stream) -> Outcome {
    let sent: Vec<u8> = (0..=250).cycle().take(MESSAGE_BYTES).collect();
    let mut received = vec![0; MESSAGE_BYTES];

    let write = async {
        from.write_all(&sent).await?;
        from.flush().await
    };
    tokio::try_join!(write, to.read_exact(&mut received)).map_err(|error| broken(&error))?;

    ensure!(received == sent, "a stream has changed or reordered its bytes");
    Ok(())
}

pub(crate) async fn stream_reaches_the_requested_member(world: &World) -> Outcome {
    let [one, two, three] = world.members(["one", "two", "three"]).await?;
    let mut at_two = listen(&two)?;
    let mut at_three = listen(&three)?;

    let [opened, mut accepted] = connect(&one, &two, &mut at_two).await?;
    connect(&one, &three, &mut at_three).await?;
    connect(&three, &two, &mut at_two).await?;

    drop(opened);
    let read = two.bounded("stream", accepted.read_u8()).await?;
    ensure!(read.is_err(), "a closed stream yields {read:?}");

    world.truth.set_fate(&two.me, Fate::Replaced);
    let rejoined = world.join_with(world.joining("two", two.me.boot)?).await?;
    one.sees_up(&rejoined).await?;
    connect(&one, &rejoined, &mut listen(&rejoined)?).await.map(drop)
}

pub(crate) async fn streams_do_not_keep_a_session_alive(world: &World) -> Outcome {
    let [one, two] = world.members(["one", "two"]).await?;
    let mut incoming = listen(&two)?;
    let ends = connect(&one, &two, &mut incoming).await?;
    let opening = two.presence.open_stream(&one.me);

    let failed = two.crash().await;
    one.sees_down(&failed, DownReason::Failed).await?;
    drop((incoming, ends, opening));

    // A call for the failed process must not reach another one with its name.
    let successor = world.join("two").await?;
    let _incoming = listen(&successor)?;
    one.sees_up(&successor).await?;
    let opened = world.attempt(one.presence.open_stream(&failed)).await?;
    ensure!(opened.is_none(), "a stream to a failed member is opened");
    Ok(())
}
