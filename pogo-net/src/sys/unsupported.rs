//! The same interface as on Linux, for systems that lack these facilities.

use std::{fs::File, io, path::Path};

use tokio::net::TcpStream;

use super::TcpState;

/// A pin cannot exist.
#[derive(Debug)]
pub(crate) enum DescriptorPin {}

impl DescriptorPin {
    pub(crate) fn new<F>(_file: &F) -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) const fn is_of<F>(&self, _file: &F) -> bool {
        match *self {}
    }

    pub(crate) const fn release(&mut self) {
        match *self {}
    }
}

pub(crate) fn create_private_file(_path: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn open_own_memory_file(_path: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) const fn has_name(_file: &File) -> bool {
    false
}

pub(crate) fn set_signing_key(_tcp: &TcpStream, _key: &[u8]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn reset(_tcp: &TcpStream) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) const fn tcp_state(_tcp: &TcpStream) -> TcpState {
    TcpState::Other
}
