//! Queries about one child.

use hyper::Method;
use pogo::{ChildInfo, ChildSpec, monitor::Ending};

use super::{
    api::{Client, path_of},
    outcome::{ClientError, is_absent},
};

pub(super) async fn find(client: &Client, id: &str) -> Result<ChildInfo, ClientError> {
    client.agent.request(Method::GET, &path_of(id)?, None).await
}

/// Fetches the final outcome of a child that is no longer listed, if the agent knows it.
pub(super) async fn ending(client: &Client, id: &str) -> Result<Option<Ending>, ClientError> {
    let path = format!("{}/ending", path_of(id)?);
    match client.agent.request(Method::GET, &path, None).await {
        Ok(ending) => Ok(Some(ending)),
        Err(error) if is_absent(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether the child exists in the cluster.
pub(super) async fn is_present(client: &Client, id: &str) -> Result<bool, ClientError> {
    match find(client, id).await {
        Ok(_) => Ok(true),
        Err(error) if is_absent(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

pub(super) async fn read_spec(client: &Client, id: &str) -> Result<ChildSpec, ClientError> {
    let path = format!("{}/spec", path_of(id)?);
    client.agent.request(Method::GET, &path, None).await
}
