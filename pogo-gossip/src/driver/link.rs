//! A link (peer connection): its reader task, writer task and send queue.
//!
//! The network supplies the byte stream and the wire format, as an [`Encoder`] and a [`Decoder`].
//! Each frame starts with a four-byte little-endian length.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::BytesMut;
use pogo_core::codec::{MAX_MESSAGE, Refusal};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc},
    time::Instant,
};

use super::Counters;
use crate::{LOG, engine::LinkId};

/// Size of a frame's length prefix, in bytes.
pub const FRAME_HEADER: usize = 4;

/// Send queue limit per link, excluding [multipart messages](Encoder::is_part). A link that exceeds
/// it is closed as too slow.
pub const OUTBOUND_BYTES: usize = 16 * 1024 * 1024;

/// Additional send queue allowance for multipart messages.
const MULTIPART_BYTES: usize = crate::owned_records::DELTA_BYTES;

/// Send queue limit for priority frames.
const URGENT_BYTES: usize = 64 * 1024;

/// Limit on received bytes that the engine has not yet processed, across all links.
const INBOUND_BYTES: usize = 16 * 1024 * 1024;

/// Approximate size of one read or write.
const BLOCK_BYTES: usize = 64 * 1024;

/// Interval between keepalives passed to the engine while a large message is still arriving. Much
/// shorter than any failure detection window.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(200);

/// Time allowed after a local close to flush the queue, and then again for the peer to close its
/// end.
const LINGER: Duration = Duration::from_secs(1);

/// Encodes messages as frames.
pub trait Encoder {
    /// The outgoing message type.
    type Message;

    /// Appends the frame for `message`, including its header.
    ///
    /// # Errors
    /// Returns a [`Refusal`] if encoding fails. Nothing is appended, and the stream remains usable.
    fn encode(&mut self, message: &Self::Message, out: &mut Vec<u8>) -> Result<(), Refusal>;

    /// Returns whether `message` continues a bulk transfer, such as a member's full state sent to a
    /// new peer. Such a backlog does not indicate a slow peer, and reconnecting would recreate it.
    fn is_part(_message: &Self::Message) -> bool {
        false
    }
}

/// Decodes frames into messages.
pub trait Decoder: Send + 'static {
    /// The incoming message type.
    type Message: Send + 'static;

    /// Returns the body length encoded in `header`.
    ///
    /// # Errors
    /// Returns a [`Refusal`] if the length is too large or too small.
    fn length(&self, header: [u8; FRAME_HEADER]) -> Result<usize, Refusal>;

    /// Decodes the next frame body, possibly modifying it in place. Also returns the message's
    /// uncompressed size in bytes, which is used for backpressure.
    ///
    /// # Errors
    /// Returns a [`Refusal`] if the frame is invalid. The link is then closed.
    fn decode(&mut self, frame: &mut [u8]) -> Result<(Self::Message, usize), Refusal>;

    /// Returns a no-op message that the reader can deliver at any time as a keepalive.
    fn sign_of_life(&self) -> Self::Message;
}

/// An event from a link's reader task.
#[derive(Debug)]
pub enum LinkEvent<M> {
    /// Messages were received.
    Messages(Delivery<M>),
    /// The link closed. No more events follow for it.
    Closed(LinkId),
}

/// A batch of messages received on one link.
#[derive(Debug)]
pub struct Delivery<M> {
    /// The link that received the messages.
    pub link: LinkId,
    /// The messages, in send order.
    pub messages: Vec<M>,
    /// Backpressure permit. Dropping it frees receive capacity for more messages.
    pub permit: OwnedSemaphorePermit,
}

/// State shared by all links of a network. `T` is the network's event type.
#[derive(Debug)]
pub struct Shared<T> {
    /// Channel for link events.
    pub arrivals: mpsc::UnboundedSender<T>,
    /// Traffic counters.
    pub counters: Arc<Counters>,
    inbound: Arc<Semaphore>,
}

impl<T> Shared<T> {
    /// Creates the shared state with the full receive capacity available.
    pub fn new(arrivals: mpsc::UnboundedSender<T>, counters: Arc<Counters>) -> Self {
        Self { arrivals, counters, inbound: Arc::new(Semaphore::new(INBOUND_BYTES)) }
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        let Self { arrivals, counters, inbound } = self;
        let counters = Arc::clone(counters);
        let inbound = Arc::clone(inbound);
        Self { arrivals: arrivals.clone(), counters, inbound }
    }
}

/// The sending handle of a peer connection.
#[derive(Debug)]
pub struct Link<E> {
    encoder: E,
    outbox: Arc<Outbox>,
}

/// Error queueing a message on a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The send queue is full because the peer reads too slowly.
    #[error("send queue exceeds {OUTBOUND_BYTES} bytes: the peer is reading too slowly")]
    Overflow,
    /// The message could not be encoded.
    #[error("cannot encode a message: {0}")]
    Message(Refusal),
}

/// The send queue shared with the writer task.
#[derive(Debug, Default)]
struct Outbox {
    queue: Mutex<Queue>,
    wake: Notify,
    /// Signalled when the writer task finishes.
    done: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    /// Priority frames, written before `blocks`.
    urgent: Vec<u8>,
    /// Ordinary frames, grouped into blocks at frame boundaries.
    blocks: VecDeque<Vec<u8>>,
    /// Total size of `blocks` and of the block being written.
    bytes: usize,
    /// Size of the block being written.
    writing: usize,
    /// Upper bound on the queued bytes that belong to multipart messages.
    parts: usize,
    closing: bool,
}

impl<E: Encoder> Link<E> {
    /// Returns the link with its reader and writer futures, which the caller must spawn.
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
        T: From<LinkEvent<D::Message>> + Send + 'static,
    {
        let outbox = Arc::new(Outbox::default());
        let reader = Reader { id, read, decoder, shared: shared.clone(), last_delivery: None };
        let reader = reader.run(Arc::clone(&outbox));
        let writer = write_all(write, Arc::clone(&outbox), Arc::clone(&shared.counters));
        (Self { encoder, outbox }, reader, writer)
    }

    /// Queues a message for the writer task.
    ///
    /// # Errors
    /// On [`SendError`], the message counts as unsent and the caller must close the link.
    pub fn send(&mut self, message: &E::Message) -> Result<(), SendError> {
        self.send_by(message, |encoder, out| encoder.encode(message, out))
    }

    /// Queues the bytes that `encode` appends, which must be complete frames.
    ///
    /// # Errors
    /// On [`SendError`], the frames count as unsent and the caller must close the link.
    pub fn queue(
        &mut self,
        encode: impl FnOnce(&mut E, &mut Vec<u8>) -> Result<(), Refusal>,
    ) -> Result<(), SendError> {
        self.append(false, encode)
    }

    /// Like [`Link::send`], but uses `encode` to build the frame, for example from cached bytes.
    ///
    /// # Errors
    /// On [`SendError`], the message counts as unsent and the caller must close the link.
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
        if queue.bytes > OUTBOUND_BYTES + queue.parts.min(MULTIPART_BYTES) {
            return Err(SendError::Overflow);
        }
        drop(queue);
        self.outbox.wake.notify_one();
        Ok(())
    }

    /// Queues a frame ahead of ordinary messages. Returns `false` if the priority queue is full.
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
    /// Discards the queued messages.
    pub fn forget(&mut self) {
        let mut queue = self.outbox.lock();
        queue.blocks.clear();
        queue.bytes = queue.writing;
    }
}

/// Closes the stream after the queue is flushed. Messages received later are not needed.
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

    /// Waits for the next bytes to write. Returns `None` once the link is closed and flushed.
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

    /// Completes `LINGER` after the link is closed.
    async fn linger_expired(&self) {
        loop {
            if self.lock().closing {
                return tokio::time::sleep(LINGER).await;
            }
            self.wake.notified().await;
        }
    }
}

/// Writes queued frames until the link closes or fails.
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
            () = outbox.linger_expired() => Err(io::ErrorKind::TimedOut.into()),
        };
        if written.is_err() {
            break;
        }
        counters.note(|it| it.bytes_sent += bytes.len() as u64);
    }
    // Shutdown fails only if the peer has already disconnected.
    drop(write.shutdown().await);
    outbox.done.notify_one();
}

/// The reading task of a link.
struct Reader<R, D, T> {
    id: LinkId,
    read: R,
    decoder: D,
    shared: Shared<T>,
    /// When this reader last delivered anything to the engine.
    last_delivery: Option<Instant>,
}

impl<R, D, T> Reader<R, D, T>
where
    R: AsyncRead + Unpin,
    D: Decoder,
    T: From<LinkEvent<D::Message>>,
{
    /// Runs the reader, which outlives the writer. The peer's final messages must be delivered, and
    /// closing a socket with unread data would reset it and discard data that the peer has not
    /// read.
    async fn run(mut self, outbox: Arc<Outbox>) {
        let reading = async {
            let ended = self.read_all().await;
            if let Err(Some(refusal)) = ended {
                // A connection that is replaced or whose peer exits can end in the middle of a frame.
                if refusal != Refusal::Truncated {
                    tracing::warn!(target: LOG, link = self.id.0, %refusal, "closed a peer connection after an invalid frame");
                }
                self.shared.counters.note(|it| it.refused_streams.count(refusal));
            }
        };
        let linger_expired = async {
            outbox.done.notified().await;
            tokio::time::sleep(LINGER).await;
        };
        tokio::select! {
            () = reading => {}
            () = linger_expired => {}
        }
        self.notify(LinkEvent::Closed(self.id));
    }

    /// Reads until the stream ends or an invalid frame arrives.
    async fn read_all(&mut self) -> Result<(), Option<Refusal>> {
        let mut buffer = BytesMut::with_capacity(BLOCK_BYTES);
        loop {
            let missing = self.process_input(&mut buffer).await?;
            if buffer.is_empty() {
                // Reuse the start of the buffer, so that a quiet link touches few memory pages.
                let _ = buffer.try_reclaim(buffer.capacity() + 1);
            } else if self.last_delivery.is_some_and(|at| at.elapsed() >= KEEPALIVE_INTERVAL) {
                self.deliver(vec![self.decoder.sign_of_life()], 0).await;
            }
            buffer.reserve(missing.clamp(BLOCK_BYTES / 16, BLOCK_BYTES));
            let read = self.read.read_buf(&mut buffer).await.map_err(|_error| None)?;
            if read == 0 {
                let clean = buffer.is_empty();
                return if clean { Ok(()) } else { Err(Some(Refusal::Truncated)) };
            }
            self.shared.counters.note(|it| it.bytes_received += read as u64);
        }
    }

    /// Delivers all complete frames and returns the number of bytes missing from the next one.
    async fn process_input(&mut self, buffer: &mut BytesMut) -> Result<usize, Option<Refusal>> {
        let mut messages = Vec::new();
        let mut bytes = 0;
        let mut refused = None;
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
                Ok((message, size)) => {
                    messages.push(message);
                    bytes += FRAME_HEADER + size;
                }
                Err(refusal) => {
                    refused = Some(refusal);
                    break 0;
                }
            }
            // One read of compressed frames can expand to many times the receive capacity.
            if bytes >= MAX_MESSAGE {
                self.deliver(std::mem::take(&mut messages), std::mem::take(&mut bytes)).await;
            }
        };
        if !messages.is_empty() {
            self.deliver(messages, bytes).await;
        }
        refused.map_or(Ok(missing), |refusal| Err(Some(refusal)))
    }

    /// Waits for `bytes` of receive capacity, then delivers the messages.
    async fn deliver(&mut self, messages: Vec<D::Message>, bytes: usize) {
        let room = u32::try_from(bytes.min(INBOUND_BYTES)).unwrap_or(u32::MAX);
        let inbound = Arc::clone(&self.shared.inbound);
        // Fails only when the transport has ended.
        let Ok(permit) = inbound.acquire_many_owned(room).await else { return };
        self.notify(LinkEvent::Messages(Delivery { link: self.id, messages, permit }));
        self.last_delivery = Some(Instant::now());
    }

    fn notify(&self, news: LinkEvent<D::Message>) {
        // Sending fails only after the network has shut down.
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

    /// A codec that passes payloads through unchanged.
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

        fn decode(&mut self, frame: &mut [u8]) -> Result<(Vec<u8>, usize), Refusal> {
            Ok((frame.to_vec(), frame.len()))
        }

        fn sign_of_life(&self) -> Vec<u8> {
            b"alive".to_vec()
        }
    }

    type News = mpsc::UnboundedReceiver<LinkEvent<Vec<u8>>>;

    fn link(stream: DuplexStream) -> (Link<Plain>, News, impl Future<Output = ()> + Send) {
        let (sender, arrivals) = mpsc::unbounded_channel();
        let shared = Shared::new(sender, Arc::default());
        let (link, reader, writer) = Link::open(LinkId(1), split(stream), (Plain, Plain), &shared);
        tokio::spawn(reader);
        (link, arrivals, writer)
    }

    fn messages<M>(news: LinkEvent<M>) -> Vec<M> {
        match news {
            LinkEvent::Messages(delivery) => delivery.messages,
            LinkEvent::Closed(_) => panic!("the link has closed"),
        }
    }

    #[tokio::test]
    async fn slowly_arriving_message_produces_keepalives() {
        let (stream, mut other) = duplex(1024);
        let (_link, mut arrivals, _writer) = link(stream);
        other.write_all(&[1, 0, 0, 0, 7]).await.unwrap();
        assert_eq!(messages(arrivals.recv().await.unwrap()), [vec![7]]);

        // Announce a 1 MB frame, then send it one byte at a time.
        other.write_all(&1_000_000_u32.to_le_bytes()).await.unwrap();
        let last_delivery = async {
            loop {
                other.write_all(&[0]).await.unwrap();
                let tick = timeout(Duration::from_millis(10), arrivals.recv()).await;
                if let Ok(Some(arrival)) = tick {
                    return messages(arrival);
                }
            }
        };
        assert_eq!(timeout(LONG, last_delivery).await.unwrap(), [b"alive".to_vec()]);
    }

    /// A decoder that returns the memory address of each frame.
    struct FrameAddresses;

    impl Decoder for FrameAddresses {
        type Message = Option<usize>;

        fn length(&self, header: [u8; FRAME_HEADER]) -> Result<usize, Refusal> {
            Plain.length(header)
        }

        fn decode(&mut self, frame: &mut [u8]) -> Result<(Option<usize>, usize), Refusal> {
            Ok((Some(frame.as_ptr().addr()), frame.len()))
        }

        fn sign_of_life(&self) -> Option<usize> {
            None
        }
    }

    #[tokio::test]
    async fn consecutive_frames_reuse_the_read_buffer() {
        let (stream, mut other) = duplex(1024);
        let (sender, mut arrivals) = mpsc::unbounded_channel();
        let shared = Shared::<LinkEvent<Option<usize>>>::new(sender, Arc::default());
        let (_link, reader, _writer) =
            Link::open(LinkId(1), split(stream), (Plain, FrameAddresses), &shared);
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
    async fn priority_frame_waits_for_at_most_one_block() {
        let (stream, other) = duplex(1024);
        let (mut one, _arrivals, writer) = link(stream);
        let (_far, mut arrivals, _) = link(other);
        for number in 0..100 {
            one.send(&vec![number; BLOCK_BYTES]).unwrap();
        }
        assert!(one.send_ahead(&[1, 0, 0, 0, 200]));
        assert!(!one.send_ahead(&vec![0; URGENT_BYTES]), "the priority queue should be bounded");
        tokio::spawn(writer);
        let first = timeout(LONG, arrivals.recv()).await.unwrap().unwrap();
        assert_eq!(messages(first)[0], [200]);
        for number in 0..100 {
            let next = timeout(LONG, arrivals.recv()).await.unwrap().unwrap();
            assert_eq!(messages(next)[0][0], number, "normal frames should stay in order");
        }
    }

    #[tokio::test]
    async fn send_queue_is_bounded() {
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
