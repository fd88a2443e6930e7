//! One link: a task that reads, a task that writes, and the bytes between them and the engine.
//!
//! What carries the bytes, and what they look like, is the network's: any stream, and its
//! [`Encoder`] and [`Decoder`]. Each frame begins with its length, four bytes of which the least comes
//! first.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::BytesMut;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc},
    time::Instant,
};

use super::Counters;
use crate::{LOG, codec::Refusal, engine::LinkId};

/// The length of a frame's header, which says how long the rest is.
pub const FRAME_HEADER: usize = 4;

/// What may wait to be written to one link, beside [parts](Encoder::is_part). More, and the link closes: it does not
/// keep up.
pub const OUTBOUND_BYTES: usize = 16 * 1024 * 1024;

/// What may wait beside that of messages that are only of use together.
const WHOLE_BYTES: usize = crate::owned::DELTA_BYTES;

/// What may wait of what goes ahead of the rest.
const URGENT_BYTES: usize = 64 * 1024;

/// What may be read from all links and not yet be taken in.
const INBOUND_BYTES: usize = 16 * 1024 * 1024;

/// How much is read or written in one go, about.
const BLOCK_BYTES: usize = 64 * 1024;

/// While a long message comes in, the engine hears after each such time that the link carries
/// something: far less than any detection window.
const NOTICE: Duration = Duration::from_millis(200);

/// How long a link that was closed here may take to write what it still has, and then until the
/// other side closes it too.
const LINGER: Duration = Duration::from_secs(1);

/// Makes frames of messages.
pub trait Encoder {
    /// What is sent.
    type Message;

    /// Appends the frame of a message, its header included.
    ///
    /// # Errors
    /// [`Refusal`]; nothing was appended, and the stream may go on.
    fn encode(&mut self, message: &Self::Message, out: &mut Vec<u8>) -> Result<(), Refusal>;

    /// Whether a message is a part of a whole that is sent at once, as all reports of a member are to a newcomer. That
    /// much waits then says nothing of the other side, and over the next link it would be as much.
    fn is_part(_message: &Self::Message) -> bool {
        false
    }
}

/// Makes messages of frames.
pub trait Decoder: Send + 'static {
    /// What is received.
    type Message: Send + 'static;

    /// How many bytes follow a header.
    ///
    /// # Errors
    /// [`Refusal`]: more than the limit, or too few.
    fn length(&self, header: [u8; FRAME_HEADER]) -> Result<usize, Refusal>;

    /// The message of the next frame, given without its header, whose bytes may change.
    ///
    /// # Errors
    /// [`Refusal`]; the link closes.
    fn decode(&mut self, frame: &mut [u8]) -> Result<Self::Message, Refusal>;

    /// What the other side could say at any time, and means nothing but that it is there.
    fn sign_of_life(&self) -> Self::Message;
}

/// What the reader of a link tells.
#[derive(Debug)]
pub enum LinkNews<M> {
    /// Messages came.
    Messages(Delivery<M>),
    /// The link has ended; its last word.
    Closed(LinkId),
}

/// Messages of one link, and the room that they take until they are taken in.
#[derive(Debug)]
pub struct Delivery<M> {
    /// Which link.
    pub link: LinkId,
    /// In the order in which they were sent.
    pub messages: Vec<M>,
    /// Room for others, once this is dropped.
    pub permit: OwnedSemaphorePermit,
}

/// What all links of a network share. `T` is what the network hears, news of links among it.
#[derive(Debug)]
pub struct Shared<T> {
    /// Where news goes.
    pub arrivals: mpsc::UnboundedSender<T>,
    /// What is counted.
    pub counters: Arc<Counters>,
    inbound: Arc<Semaphore>,
}

impl<T> Shared<T> {
    /// Room for what is read from all links.
    pub fn new(arrivals: mpsc::UnboundedSender<T>, counters: Arc<Counters>) -> Self {
        Self { arrivals, counters, inbound: Arc::new(Semaphore::new(INBOUND_BYTES)) }
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        let Self { arrivals, counters, inbound } = self;
        let (counters, inbound) = (Arc::clone(counters), Arc::clone(inbound));
        Self { arrivals: arrivals.clone(), counters, inbound }
    }
}

/// The engine's end of a link.
#[derive(Debug)]
pub struct Link<E> {
    encoder: E,
    outbox: Arc<Outbox>,
}

/// Why a link cannot take a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The other side does not keep up.
    #[error("more than {OUTBOUND_BYTES} bytes wait to be written")]
    Overflow,
    /// It has no frame.
    #[error("a message cannot be sent: {0}")]
    Message(Refusal),
}

/// Frames on their way out.
#[derive(Debug, Default)]
struct Outbox {
    queue: Mutex<Queue>,
    wake: Notify,
    /// Nothing more will be written.
    done: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    /// Whole frames that go ahead of the others.
    urgent: Vec<u8>,
    /// Whole frames, in blocks.
    blocks: VecDeque<Vec<u8>>,
    /// What is in all blocks, and in the one that is being written.
    bytes: usize,
    /// What is being written of it.
    writing: usize,
    /// So much of it at most is parts of wholes.
    parts: usize,
    closing: bool,
}

impl<E: Encoder> Link<E> {
    /// The link, and what must run for it: its reader and its writer.
    pub fn open<D, R, W, T>(
        id: LinkId,
        (read, write): (R, W),
        (encoder, decoder): (E, D),
        shared: &Shared<T>,
    ) -> (
        Self,
        impl Future<Output = ()> + Send + use<E, D, R, W, T>,
        impl Future<Output = ()> + Send + use<E, D, R, W, T>,
    )
    where
        D: Decoder,
        R: AsyncRead + Unpin + Send + 'static,
        W: AsyncWrite + Unpin + Send + 'static,
        T: From<LinkNews<D::Message>> + Send + 'static,
    {
        let outbox = Arc::new(Outbox::default());
        let reader = Reader { id, read, decoder, shared: shared.clone(), noticed: None };
        let reader = reader.run(Arc::clone(&outbox));
        let writer = write_all(write, Arc::clone(&outbox), Arc::clone(&shared.counters));
        (Self { encoder, outbox }, reader, writer)
    }

    /// Queues a message; the writer takes what is queued when it gets its turn.
    ///
    /// # Errors
    /// [`SendError`]; the message is not sent, and the link is to be closed.
    pub fn send(&mut self, message: &E::Message) -> Result<(), SendError> {
        self.send_by(message, |encoder, out| encoder.encode(message, out))
    }

    /// Queues what `encode` appends, whole frames or nothing.
    ///
    /// # Errors
    /// [`SendError`]; nothing of it is sent, and the link is to be closed.
    pub fn queue(
        &mut self,
        encode: impl FnOnce(&mut E, &mut Vec<u8>) -> Result<(), Refusal>,
    ) -> Result<(), SendError> {
        self.append(false, encode)
    }

    /// As [`Link::send`], where `encode` has a quicker way to the frame of `message`.
    ///
    /// # Errors
    /// [`SendError`]; the message is not sent, and the link is to be closed.
    pub fn send_by(
        &mut self,
        message: &E::Message,
        encode: impl FnOnce(&mut E, &mut Vec<u8>) -> Result<(), Refusal>,
    ) -> Result<(), SendError> {
        self.append(E::is_part(message), encode)
    }

    fn append(
        &mut self,
        is_part: bool,
        encode: impl FnOnce(&mut E, &mut Vec<u8>) -> Result<(), Refusal>,
    ) -> Result<(), SendError> {
        let mut queue = self.outbox.lock();
        if queue.blocks.back().is_none_or(|block| block.len() >= BLOCK_BYTES) {
            queue.blocks.push_back(Vec::new());
        }
        let Some(block) = queue.blocks.back_mut() else { return Ok(()) };
        let before = block.len();
        let encoded = encode(&mut self.encoder, block).map_err(SendError::Message);
        let added = block.len() - before;
        queue.parts = queue.parts.min(queue.bytes) + if is_part { added } else { 0 };
        queue.bytes += added;
        encoded?;
        if queue.bytes > OUTBOUND_BYTES + queue.parts.min(WHOLE_BYTES) {
            return Err(SendError::Overflow);
        }
        drop(queue);
        self.outbox.wake.notify_one();
        Ok(())
    }

    /// Queues a frame ahead of all messages; whether there was room for it.
    pub fn send_ahead(&self, frame: &[u8]) -> bool {
        let mut queue = self.outbox.lock();
        if queue.urgent.len() + frame.len() > URGENT_BYTES {
            return false;
        }
        queue.urgent.extend_from_slice(frame);
        drop(queue);
        self.outbox.wake.notify_one();
        true
    }
}

impl<E> Link<E> {
    /// Forgets what is queued.
    pub fn forget(&mut self) {
        let mut queue = self.outbox.lock();
        queue.blocks.clear();
        queue.bytes = queue.writing;
    }
}

/// The stream closes once what is queued is written; what still comes is of no interest.
impl<E> Drop for Link<E> {
    fn drop(&mut self) {
        self.outbox.lock().closing = true;
        self.outbox.wake.notify_one();
    }
}

impl Outbox {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What to write next; `None` once all is written and the link closes.
    async fn next(&self) -> Option<Vec<u8>> {
        loop {
            {
                let mut queue = self.lock();
                queue.bytes -= queue.writing;
                queue.writing = 0;
                if !queue.urgent.is_empty() {
                    return Some(std::mem::take(&mut queue.urgent));
                }
                if let Some(block) = queue.blocks.pop_front().filter(|block| !block.is_empty()) {
                    queue.writing = block.len();
                    return Some(block);
                }
                if queue.closing {
                    return None;
                }
            }
            self.wake.notified().await;
        }
    }

    /// Ends a while after the link was closed.
    async fn given_up(&self) {
        loop {
            if self.lock().closing {
                return tokio::time::sleep(LINGER).await;
            }
            self.wake.notified().await;
        }
    }
}

/// Writes what is queued until the link closes or breaks.
async fn write_all(
    mut write: impl AsyncWrite + Unpin,
    outbox: Arc<Outbox>,
    counters: Arc<Counters>,
) {
    while let Some(bytes) = outbox.next().await {
        let writing = async {
            write.write_all(&bytes).await?;
            write.flush().await
        };
        let written = tokio::select! {
            written = writing => written,
            () = outbox.given_up() => Err(io::ErrorKind::TimedOut.into()),
        };
        if written.is_err() {
            break;
        }
        counters.note(|it| it.bytes_sent += bytes.len() as u64);
    }
    // Whoever does not take our end of the stream has gone.
    drop(write.shutdown().await);
    outbox.done.notify_one();
}

/// The reading task of a link.
struct Reader<R, D, T> {
    id: LinkId,
    read: R,
    decoder: D,
    shared: Shared<T>,
    /// When the engine heard of this link last.
    noticed: Option<Instant>,
}

impl<R, D, T> Reader<R, D, T>
where
    R: AsyncRead + Unpin,
    D: Decoder,
    T: From<LinkNews<D::Message>>,
{
    /// Reads also when nothing can be written any more: what the other side said before it went
    /// must be heard, and to close with bytes unread would take from it what it has not read yet.
    async fn run(mut self, outbox: Arc<Outbox>) {
        let reading = async {
            let ended = self.read_all().await;
            if let Err(Some(refusal)) = ended {
                tracing::warn!(target: LOG, link = self.id.0, %refusal, "closed a link to a peer");
                self.shared.counters.note(|it| it.refused_streams.count(refusal));
            }
        };
        let given_up = async {
            outbox.done.notified().await;
            tokio::time::sleep(LINGER).await;
        };
        tokio::select! {
            () = reading => {}
            () = given_up => {}
        }
        self.tell(LinkNews::Closed(self.id));
    }

    /// Reads until the stream ends, or something comes that must not.
    async fn read_all(&mut self) -> Result<(), Option<Refusal>> {
        let mut buffer = BytesMut::with_capacity(BLOCK_BYTES);
        loop {
            let missing = self.take_in(&mut buffer).await?;
            if buffer.is_empty() {
                // From the front again: to go on would touch all its room in turn, of each link.
                let _ = buffer.try_reclaim(buffer.capacity() + 1);
            }
            buffer.reserve(missing.clamp(BLOCK_BYTES / 16, BLOCK_BYTES));
            let read = self.read.read_buf(&mut buffer).await.map_err(|_error| None)?;
            if read == 0 {
                let clean = buffer.is_empty();
                return if clean { Ok(()) } else { Err(Some(Refusal::Truncated)) };
            }
            self.shared.counters.note(|it| it.bytes_received += read as u64);
            if self.noticed.is_some_and(|at| at.elapsed() >= NOTICE) {
                self.pass_on(vec![self.decoder.sign_of_life()], 0).await;
            }
        }
    }

    /// Passes on every complete frame, and says how much of the next one is missing.
    async fn take_in(&mut self, buffer: &mut BytesMut) -> Result<usize, Option<Refusal>> {
        let (mut messages, mut bytes, mut refused) = (Vec::new(), 0, None);
        let missing = loop {
            let Some(header) = buffer.first_chunk::<FRAME_HEADER>() else { break FRAME_HEADER };
            let length = match self.decoder.length(*header) {
                Ok(length) => length + FRAME_HEADER,
                Err(refusal) => {
                    refused = Some(refusal);
                    break 0;
                }
            };
            if buffer.len() < length {
                break length - buffer.len();
            }
            let mut frame = buffer.split_to(length);
            let (_, body) = frame.split_at_mut(FRAME_HEADER);
            match self.decoder.decode(body) {
                Ok(message) => messages.push(message),
                Err(refusal) => {
                    refused = Some(refusal);
                    break 0;
                }
            }
            bytes += length;
        };
        if !messages.is_empty() {
            self.pass_on(messages, bytes).await;
        }
        refused.map_or(Ok(missing), |refusal| Err(Some(refusal)))
    }

    /// Waits until there is room for so many bytes.
    async fn pass_on(&mut self, messages: Vec<D::Message>, bytes: usize) {
        let room = u32::try_from(bytes.min(INBOUND_BYTES)).unwrap_or(u32::MAX);
        let inbound = Arc::clone(&self.shared.inbound);
        // Fails only when the transport has ended.
        let Ok(permit) = inbound.acquire_many_owned(room).await else { return };
        self.tell(LinkNews::Messages(Delivery { link: self.id, messages, permit }));
        self.noticed = Some(Instant::now());
    }

    fn tell(&self, news: LinkNews<D::Message>) {
        // Nobody listens any more where that fails.
        drop(self.shared.arrivals.send(news.into()));
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{DuplexStream, duplex, split},
        time::timeout,
    };

    use super::*;

    const LONG: Duration = Duration::from_secs(20);

    /// Frames that are what they say.
    struct Plain;

    impl Encoder for Plain {
        type Message = Vec<u8>;

        fn encode(&mut self, message: &Vec<u8>, out: &mut Vec<u8>) -> Result<(), Refusal> {
            out.extend_from_slice(&u32::try_from(message.len()).unwrap().to_le_bytes());
            out.extend_from_slice(message);
            Ok(())
        }
    }

    impl Decoder for Plain {
        type Message = Vec<u8>;

        fn length(&self, header: [u8; FRAME_HEADER]) -> Result<usize, Refusal> {
            Ok(usize::try_from(u32::from_le_bytes(header)).unwrap())
        }

        fn decode(&mut self, frame: &mut [u8]) -> Result<Vec<u8>, Refusal> {
            Ok(frame.to_vec())
        }

        fn sign_of_life(&self) -> Vec<u8> {
            b"alive".to_vec()
        }
    }

    type News = mpsc::UnboundedReceiver<LinkNews<Vec<u8>>>;

    fn link(stream: DuplexStream) -> (Link<Plain>, News, impl Future<Output = ()> + Send) {
        let (sender, arrivals) = mpsc::unbounded_channel();
        let shared = Shared::new(sender, Arc::default());
        let (link, reader, writer) = Link::open(LinkId(1), split(stream), (Plain, Plain), &shared);
        tokio::spawn(reader);
        (link, arrivals, writer)
    }

    fn messages<M>(news: LinkNews<M>) -> Vec<M> {
        match news {
            LinkNews::Messages(delivery) => delivery.messages,
            LinkNews::Closed(_) => panic!("the link has closed"),
        }
    }

    #[tokio::test]
    async fn link_that_brings_a_long_message_slowly_is_noticed_to_carry_something() {
        let (stream, mut other) = duplex(1024);
        let (_link, mut arrivals, _writer) = link(stream);
        other.write_all(&[1, 0, 0, 0, 7]).await.unwrap();
        assert_eq!(messages(arrivals.recv().await.unwrap()), [vec![7]]);

        // A frame of a megabyte, of which a byte comes now and then.
        other.write_all(&1_000_000_u32.to_le_bytes()).await.unwrap();
        let noticed = async {
            loop {
                other.write_all(&[0]).await.unwrap();
                let tick = timeout(Duration::from_millis(10), arrivals.recv()).await;
                if let Ok(Some(arrival)) = tick {
                    return messages(arrival);
                }
            }
        };
        assert_eq!(timeout(LONG, noticed).await.unwrap(), [b"alive".to_vec()]);
    }

    /// Tells where each frame lay.
    struct Places;

    impl Decoder for Places {
        type Message = Option<usize>;

        fn length(&self, header: [u8; FRAME_HEADER]) -> Result<usize, Refusal> {
            Plain.length(header)
        }

        fn decode(&mut self, frame: &mut [u8]) -> Result<Option<usize>, Refusal> {
            Ok(Some(frame.as_ptr().addr()))
        }

        fn sign_of_life(&self) -> Option<usize> {
            None
        }
    }

    #[tokio::test]
    async fn frames_that_come_one_by_one_are_read_into_the_same_memory() {
        let ((stream, mut other), (sender, mut arrivals)) =
            (duplex(1024), mpsc::unbounded_channel());
        let shared = Shared::<LinkNews<Option<usize>>>::new(sender, Arc::default());
        let (_link, reader, _writer) =
            Link::open(LinkId(1), split(stream), (Plain, Places), &shared);
        tokio::spawn(reader);
        let mut places = Vec::new();
        for sent in 1..=3 {
            other.write_all(&[1, 0, 0, 0, 7]).await.unwrap();
            while places.len() < sent {
                places.extend(messages(arrivals.recv().await.unwrap()).into_iter().flatten());
            }
        }
        assert_eq!(places, [places[0]; 3]);
    }

    #[tokio::test]
    async fn what_goes_ahead_waits_for_no_more_than_one_block() {
        let (stream, other) = duplex(1024);
        let (mut one, _arrivals, writer) = link(stream);
        let (_far, mut arrivals, _) = link(other);
        for number in 0..100 {
            one.send(&vec![number; BLOCK_BYTES]).unwrap();
        }
        assert!(one.send_ahead(&[1, 0, 0, 0, 200]));
        assert!(!one.send_ahead(&vec![0; URGENT_BYTES]), "there is a limit");
        tokio::spawn(writer);
        let first = timeout(LONG, arrivals.recv()).await.unwrap().unwrap();
        assert_eq!(messages(first)[0], [200]);
        for number in 0..100 {
            let next = timeout(LONG, arrivals.recv()).await.unwrap().unwrap();
            assert_eq!(messages(next)[0][0], number, "the others keep their order");
        }
    }

    #[tokio::test]
    async fn link_that_is_not_read_takes_no_more_than_its_bound() {
        let (stream, _other) = duplex(1024);
        let (mut one, _arrivals, writer) = link(stream);
        tokio::spawn(writer);
        let block = vec![0; BLOCK_BYTES];
        let most = 2 * OUTBOUND_BYTES / BLOCK_BYTES;
        let sent = (0..most).take_while(|_| one.send(&block).is_ok()).count();
        assert!(sent <= OUTBOUND_BYTES / BLOCK_BYTES, "{sent} blocks");
        assert!(sent >= OUTBOUND_BYTES / BLOCK_BYTES - 2, "{sent} blocks");
        assert_eq!(one.send(&block), Err(SendError::Overflow));
    }
}
