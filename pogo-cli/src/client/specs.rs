//! Prints child specs.

use hyper::Method;
use pogo::ChildSpec;

use super::{
    api::Client,
    groups,
    outcome::{Answered, ClientError},
    paging::Paging,
    printing::print,
    queries::read_spec,
};
use crate::text::printable_json;

/// Prints the spec of a child or of each replica of a group if `spec` is set, and the status otherwise.
pub(super) async fn lookup(client: &Client, id: &str, spec: bool) -> Result<Answered, ClientError> {
    let replicas = groups::replicas(client, id).await?;
    match (replicas.is_empty(), spec) {
        (true, true) => print_json(client, &read_spec(client, id).await?),
        (true, false) => super::children::lookup(client, id).await,
        (false, true) => {
            let mut specs = Vec::new();
            for replica in &replicas {
                specs.push(read_spec(client, replica.id.as_str()).await?);
            }
            print_json(client, &specs)
        }
        (false, false) => super::children::show_all(client, &replicas).await,
    }
}

pub(super) async fn show_all(
    client: &Client,
    query: &str,
    paging: &Paging,
) -> Result<Answered, ClientError> {
    let mut specs: Vec<ChildSpec> = client.agent.request(Method::GET, "/v1/specs", None).await?;
    if query == "?listing=global" && paging.is_everything() {
        return print_json(client, &specs);
    }

    let page = paging.fetch(client, query).await?;
    let here: std::collections::BTreeSet<_> = page.children.iter().map(|child| &child.id).collect();
    specs.retain(|spec| here.contains(&spec.id));
    print_json(client, &specs).inspect(|_| page.report_cut())
}

/// Prints JSON that `pogo apply` can read: compact with `--json`, indented otherwise.
fn print_json<T: serde::Serialize>(client: &Client, value: &T) -> Result<Answered, ClientError> {
    let text = if client.json {
        serde_json::to_string(value)
    } else {
        serde_json::to_string_pretty(value)
    };
    print(&(printable_json(&text.map_err(std::io::Error::from)?) + "\n"))?;
    Ok(Answered::Done)
}
