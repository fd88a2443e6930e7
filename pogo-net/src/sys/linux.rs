//! The system calls of Linux.
//!
//! # Safety
//!
//! Every descriptor is borrowed for the duration of its call. Every pointer refers to a local value, and is passed with that
//! value's size. The only other memory is the page of a [`DescriptorPin`], which no code can read or write.

#![expect(unsafe_code, reason = "no safe crate has `TCP_MD5SIG`, `TCP_INFO` or `mmap`")]

use std::{
    ffi::{c_int, c_void},
    fs::File,
    io,
    mem::zeroed,
    net::IpAddr,
    os::{
        fd::{AsFd, AsRawFd},
        unix::fs::{MetadataExt, OpenOptionsExt},
    },
    path::Path,
    process, ptr,
};

use tokio::net::TcpStream;

use super::TcpState;

/// The kernel rounds this length up to one page.
const PIN_BYTES: usize = 1;
/// The values of `tcpi_state`.
const ESTABLISHED: u8 = 1;
const CLOSE_WAIT: u8 = 8;

/// Keeps an open file or socket alive for as long as this process's address space, even if its descriptors are closed.
///
/// The pin is a mapping of the file. The kernel removes it only after the last thread has stopped using the address space.
/// Dropping this value leaves the mapping in place.
#[derive(Debug)]
pub(crate) struct DescriptorPin {
    /// `None` once the mapping is removed.
    address: Option<usize>,
    /// A forked child inherits this value, but not the mapping.
    process: u32,
    inode: (libc::dev_t, libc::ino_t),
}

impl DescriptorPin {
    pub(crate) fn new(file: &impl AsFd) -> io::Result<Self> {
        let inode = inode(file)?;
        let descriptor = file.as_fd().as_raw_fd();

        // SAFETY: the kernel chooses an unused address, so no existing memory changes.
        let address = unsafe {
            libc::mmap(ptr::null_mut(), PIN_BYTES, libc::PROT_NONE, libc::MAP_SHARED, descriptor, 0)
        };
        if address == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let mut pin = Self { address: Some(address.addr()), process: process::id(), inode };

        // SAFETY: the advice concerns only the new mapping.
        let advised = check(unsafe { libc::madvise(address, PIN_BYTES, libc::MADV_DONTFORK) });
        advised.inspect_err(|_| pin.release())?;
        Ok(pin)
    }

    /// Returns whether this process has made the pin, and `file` is still the pinned file. Other code may have closed the
    /// descriptor, and its number may have been reused.
    pub(crate) fn is_of(&self, file: &impl AsFd) -> bool {
        self.process == process::id() && inode(file).is_ok_and(|inode| inode == self.inode)
    }

    /// Removes the mapping. The file then closes with its last descriptor.
    pub(crate) fn release(&mut self) {
        if let Some(address) = self.address.take().filter(|_| self.process == process::id()) {
            // SAFETY: this process has mapped the page, has not unmapped it, and has no reference to it.
            unsafe { libc::munmap(ptr::without_provenance_mut(address), PIN_BYTES) };
        }
    }
}

fn inode(file: &impl AsFd) -> io::Result<(libc::dev_t, libc::ino_t)> {
    // SAFETY: the structure contains only integers, for which zero is valid.
    let mut status: libc::stat = unsafe { zeroed() };
    // SAFETY: see the module's documentation.
    check(unsafe { libc::fstat(file.as_fd().as_raw_fd(), &raw mut status) })?;
    Ok((status.st_dev, status.st_ino))
}

/// Creates a file that only this user can open, and so lock.
pub(crate) fn create_private_file(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create_new(true).mode(0o600).open(path)
}

/// Opens a regular file of this user on tmpfs. Only the local kernel can hold locks on such a file.
pub(crate) fn open_own_memory_file(path: &Path) -> io::Result<File> {
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    let metadata = file.metadata()?;

    // SAFETY: the structure contains only integers, for which zero is valid.
    let mut file_system: libc::statfs = unsafe { zeroed() };
    // SAFETY: see the module's documentation.
    check(unsafe { libc::fstatfs(file.as_raw_fd(), &raw mut file_system) })?;
    // SAFETY: the function has no argument, and cannot fail.
    let user = unsafe { libc::geteuid() };

    // The two types differ between C libraries.
    let is_tmpfs = i128::from(file_system.f_type) == i128::from(libc::TMPFS_MAGIC);
    let is_valid = is_tmpfs && metadata.is_file() && metadata.uid() == user;
    if is_valid { Ok(file) } else { Err(io::ErrorKind::InvalidInput.into()) }
}

/// Returns whether a directory still lists `file`.
pub(crate) fn has_name(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.nlink() > 0)
}

/// The kernel's `struct tcp_md5sig`. The address is a `sockaddr_in` or `sockaddr_in6`, padded to 128 bytes.
#[repr(C)]
struct SigningKey {
    family: u16,
    port: u16,
    ipv4: [u8; 4],
    ipv6: [u8; 16],
    address_padding: [u8; 104],
    flags_and_prefix: [u8; 2],
    key_length: u16,
    interface: c_int,
    key: [u8; 80],
}

const _: () = assert!(size_of::<SigningKey>() == 216);

/// Makes the kernel sign every segment to the peer with `key`, and discard every segment from the peer that lacks this
/// signature (RFC 2385). An empty key removes the current one, and fails with `NotFound` if there is none.
pub(crate) fn set_signing_key(tcp: &TcpStream, key: &[u8]) -> io::Result<()> {
    // The kernel accepts a key for any address, but applies only one for the peer's.
    let (family, ipv4, ipv6) = match tcp.peer_addr()?.ip() {
        IpAddr::V4(ip) => (libc::AF_INET, ip.octets(), [0; 16]),
        IpAddr::V6(ip) => (libc::AF_INET6, [0; 4], ip.octets()),
    };

    let mut option = SigningKey {
        family: u16::try_from(family).map_err(io::Error::other)?,
        port: 0,
        ipv4,
        ipv6,
        address_padding: [0; 104],
        flags_and_prefix: [0; 2],
        key_length: u16::try_from(key.len()).map_err(io::Error::other)?,
        interface: 0,
        key: [0; 80],
    };
    option.key.get_mut(..key.len()).ok_or(io::ErrorKind::InvalidInput)?.copy_from_slice(key);

    let value = (&raw const option).cast::<c_void>();
    let length = length_of(&option)?;
    // SAFETY: see the module's documentation.
    check(unsafe {
        libc::setsockopt(tcp.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_MD5SIG, value, length)
    })
}

/// Ends the connection with a reset. The socket can no longer send a FIN.
pub(crate) fn reset(tcp: &TcpStream) -> io::Result<()> {
    let sa_family = libc::sa_family_t::try_from(libc::AF_UNSPEC).map_err(io::Error::other)?;
    let nowhere = libc::sockaddr { sa_family, sa_data: [0; 14] };

    let length = length_of(&nowhere)?;
    // SAFETY: see the module's documentation.
    check(unsafe { libc::connect(tcp.as_raw_fd(), &raw const nowhere, length) })
}

pub(crate) fn tcp_info(tcp: &TcpStream) -> io::Result<libc::tcp_info> {
    // SAFETY: the structure contains only integers, for which zero is valid.
    let mut info: libc::tcp_info = unsafe { zeroed() };
    let mut length = length_of(&info)?;

    let value = (&raw mut info).cast::<c_void>();
    // SAFETY: see the module's documentation.
    check(unsafe {
        libc::getsockopt(tcp.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, value, &raw mut length)
    })?;
    Ok(info)
}

pub(crate) fn tcp_state(tcp: &TcpStream) -> TcpState {
    match tcp_info(tcp).map(|info| info.tcpi_state) {
        Ok(ESTABLISHED) => TcpState::Established,
        Ok(CLOSE_WAIT) => TcpState::CloseWait,
        Ok(_) | Err(_) => TcpState::Other,
    }
}

fn length_of<T>(value: &T) -> io::Result<libc::socklen_t> {
    libc::socklen_t::try_from(size_of_val(value)).map_err(io::Error::other)
}

fn check(result: c_int) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
