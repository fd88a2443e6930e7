//! Encodes and decodes the snapshot format one item at a time.

use std::{
    io::{self, Read, Seek, SeekFrom},
    ops::Range,
};

use pogo_backend::store::encode;
use pogo_core::node::features::snapshot::{
    ClusterSnapshot, MAGIC,
    SnapshotFormatError::{self, Damaged, NotASnapshot},
    VERSION, VERSION_WITH_ROWS,
};
use postcard::{DecodeError, DeserializerError, UnexpectedEnd};
use serde::{Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

const HEADER_BYTES: usize = MAGIC.len() + VERSION.len();
const CHECKSUM_BYTES: usize = size_of::<u64>();
/// The minimum size of a read.
const READ_BYTES: usize = 256 * 1024;
/// Bounds the memory that a damaged length can claim. Records are far smaller.
const MAX_ITEM_BYTES: usize = 64 * 1024 * 1024;

/// The last bytes of a snapshot file, which identify it.
pub(super) type Checksum = [u8; CHECKSUM_BYTES];

pub(super) fn invalid(error: SnapshotFormatError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Produces the parts of a file: the header, one item per chunk of rows, the head, one item per child, and the tail.
pub(super) struct Encoder(Xxh3Default);

impl Encoder {
    /// Returns the header of a file with this many `chunks`. The rows and children in `outline` are ignored.
    pub(super) fn begin(outline: &ClusterSnapshot, chunks: usize) -> (Self, Vec<u8>) {
        let header = outline.header(chunks);
        let mut checksum = Xxh3Default::new();
        checksum.update(&header);
        (Self(checksum), header)
    }

    /// Returns what precedes the first of `count` children.
    pub(super) fn head(&mut self, outline: &ClusterSnapshot, count: usize) -> Vec<u8> {
        self.item(&(&outline.epoch, outline.running, &outline.cordons, count))
    }

    pub(super) fn item(&mut self, item: &impl Serialize) -> Vec<u8> {
        let bytes = encode(item);
        self.0.update(&bytes);
        bytes
    }

    /// Returns the parts that follow the children, and the checksum.
    pub(super) fn finish(mut self, outline: &ClusterSnapshot) -> Vec<u8> {
        let mut tail = outline.appendix();
        self.0.update(&tail);
        tail.extend(self.0.digest().to_le_bytes());
        tail
    }
}

/// The position of an item in a file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    offset: u64,
    pub(super) len: usize,
    hash: u64,
}

impl Extent {
    /// Returns the extent of `item`, which begins at `offset`.
    pub(super) fn of(offset: u64, item: &[u8]) -> Self {
        Self { offset, len: item.len(), hash: xxh3_64(item) }
    }

    /// Returns the extent of the `part` of a byte string, which is the item at this extent.
    pub(super) fn part(self, string: &[u8], part: Range<usize>) -> Option<Self> {
        // The item begins with the string's length.
        let start = self.len.checked_sub(string.len())? + part.start;
        Some(Self::of(self.offset + start as u64, string.get(part)?))
    }

    /// Reads the item again. Fails if its bytes have changed.
    pub(super) fn read<T: DeserializeOwned>(
        self,
        source: &mut (impl Read + Seek),
    ) -> io::Result<T> {
        let mut bytes = vec![0; self.len];
        source.seek(SeekFrom::Start(self.offset))?;
        source.read_exact(&mut bytes)?;
        if xxh3_64(&bytes) != self.hash {
            return Err(invalid(Damaged));
        }
        postcard::from_bytes(&bytes).map_err(|_error| invalid(Damaged))
    }
}

/// Reads the items of a file in order. They are unverified until [`finish`](Self::finish) succeeds.
pub(super) struct Decoder<'a, R> {
    source: &'a mut R,
    buffer: Vec<u8>,
    /// The number of bytes in the buffer that have been decoded.
    used: usize,
    /// The position of the next item in the file.
    offset: u64,
    /// The number of bytes between the buffer and the checksum.
    unread: u64,
    checksum: Xxh3Default,
    pub(super) has_rows: bool,
}

impl<'a, R: Read + Seek> Decoder<'a, R> {
    /// Reads and checks the header.
    pub(super) fn begin(source: &'a mut R) -> io::Result<Self> {
        let len = source.seek(SeekFrom::End(0))?;
        source.rewind()?;

        let mut header = Vec::new();
        let offset = HEADER_BYTES as u64;
        Read::take(&mut *source, offset).read_to_end(&mut header)?;
        ClusterSnapshot::check_header(&header).map_err(invalid)?;
        if header.len() < MAGIC.len() {
            return Err(invalid(NotASnapshot));
        }

        let unread =
            len.checked_sub(offset + CHECKSUM_BYTES as u64).ok_or_else(|| invalid(Damaged))?;
        let mut checksum = Xxh3Default::new();
        checksum.update(&header);
        let has_rows = header.ends_with(VERSION_WITH_ROWS);
        Ok(Self { source, buffer: Vec::new(), used: 0, offset, unread, checksum, has_rows })
    }

    pub(super) fn item<T: DeserializeOwned>(&mut self) -> io::Result<(T, Extent)> {
        loop {
            let (_, bytes) = self.buffer.split_at(self.used);
            match postcard::take_from_bytes::<T>(bytes) {
                Ok((item, rest)) => {
                    let len = bytes.len() - rest.len();
                    let extent = Extent::of(self.offset, bytes.split_at(len).0);
                    self.used += len;
                    self.offset += len as u64;
                    return Ok((item, extent));
                }
                Err(DeserializerError::Decode(DecodeError::Pop(UnexpectedEnd))) => {
                    self.read_more()?;
                }
                Err(_) => return Err(invalid(Damaged)),
            }
        }
    }

    pub(super) fn list<T: DeserializeOwned>(&mut self) -> io::Result<Vec<T>> {
        let (count, _) = self.item::<usize>()?;
        (0..count).map(|_| self.item::<T>().map(|(item, _)| item)).collect()
    }

    /// Returns whether only the checksum is left.
    pub(super) fn is_at_end(&self) -> bool {
        self.unread == 0 && self.used == self.buffer.len()
    }

    /// Skips what later releases may append, and returns the verified checksum.
    pub(super) fn finish(mut self) -> io::Result<Checksum> {
        while self.unread > 0 {
            self.used = self.buffer.len();
            self.read_more()?;
        }

        let mut expected = [0; CHECKSUM_BYTES];
        self.source.read_exact(&mut expected)?;
        if self.checksum.digest() == u64::from_le_bytes(expected) {
            Ok(expected)
        } else {
            Err(invalid(Damaged))
        }
    }

    /// Doubles the undecoded part of the buffer, so that retrying a large item takes linear time.
    fn read_more(&mut self) -> io::Result<()> {
        self.buffer.drain(..std::mem::take(&mut self.used));
        let known = self.buffer.len();
        if known >= MAX_ITEM_BYTES {
            return Err(invalid(Damaged));
        }

        let wanted = self.unread.min(known.max(READ_BYTES) as u64);
        let read = Read::take(&mut *self.source, wanted).read_to_end(&mut self.buffer)?;
        if read == 0 {
            return Err(invalid(Damaged));
        }

        self.checksum.update(self.buffer.split_at(known).1);
        self.unread -= read as u64;
        Ok(())
    }
}
