//! Adds `sqlite://?file=PATH&name=NAME&calls=HOST:PORT` to Pogo's backend URLs.

use std::sync::Arc;

use pogo::{
    backend::{AllBackends, Backend, BackendUrl, Backends},
    error::BackendError,
};
use pogo_net::calls::CallsUrl;

use super::{membership::StoreMembership, sqlite::Sqlite, store::NAME};

/// Opens `sqlite://` and every built-in backend.
#[derive(Debug)]
pub(crate) struct WithSqlite;

impl Backends for WithSqlite {
    fn open(url: &str) -> Result<Backend, BackendError> {
        let mut parts = BackendUrl::parse(url)?;
        if parts.scheme() != NAME {
            return AllBackends::open(url);
        }

        let file = parts.take("file").filter(|file| !file.is_empty() && parts.rest().is_empty());
        let (name, naming) = parts.member()?;
        let calls = CallsUrl::take(&mut parts).read(NAME)?;
        parts.finish()?;

        let file =
            file.ok_or_else(|| BackendError::setting(NAME, "expected `sqlite://?file=PATH`"))?;
        let store =
            Sqlite::open(file.as_ref()).map_err(|error| BackendError::setting(NAME, &error))?;

        let membership = Arc::new(StoreMembership::new(Arc::new(store), calls));
        Ok(Backend { membership, cluster: None, name, naming })
    }
}
