//! `pogo events`: prints the agent's server-sent events, one per line.

use http_body_util::BodyExt;
use serde_json::Value;

use super::{
    api::Client,
    outcome::{Answered, ClientError},
    printing::print_to_reader,
    table::printable,
};
use crate::text::printable_json;

/// Prints events as they arrive. If `children` is not empty, prints only events about them.
pub(super) async fn show(client: &Client, children: &[String]) -> Result<Answered, ClientError> {
    let mut body = client.agent.open("/v1/events").await?;
    let mut lines = Lines::default();

    // A broken stream means that the agent has exited.
    while let Some(Ok(frame)) = body.frame().await {
        let Some(data) = frame.data_ref() else { continue };
        for line in lines.take(data) {
            let Some(event) = line.strip_prefix("data:") else { continue };
            let event = event.trim_start();
            if !concerns(event, children) {
                continue;
            }

            let text = if client.json { printable_json(event) } else { to_text(event) };
            // The reader may close the pipe at any time, as `head` does.
            if print_to_reader(&(text + "\n")).is_err() {
                return Ok(Answered::Done);
            }
        }
    }
    Ok(Answered::Done)
}

/// Returns whether the event is about one of `children`. An empty list matches every event.
fn concerns(event: &str, children: &[String]) -> bool {
    #[derive(serde::Deserialize)]
    struct Named {
        id: Option<Value>,
    }
    let about = || serde_json::from_str::<Named>(event).ok()?.id?.as_str().map(str::to_owned);
    children.is_empty() || about().is_some_and(|id| children.contains(&id))
}

/// Reassembles lines from chunks of a byte stream.
#[derive(Debug, Default)]
pub(super) struct Lines(Vec<u8>);

impl Lines {
    /// Appends `data` and returns the lines that are now complete.
    pub(super) fn take(&mut self, data: &[u8]) -> Vec<String> {
        self.0.extend_from_slice(data);
        let Some(end) = self.0.iter().rposition(|byte| *byte == b'\n') else { return Vec::new() };
        let rest = self.0.split_off(end + 1);
        let whole = std::mem::replace(&mut self.0, rest);
        String::from_utf8_lossy(&whole).lines().map(str::to_owned).collect()
    }
}

/// Formats an event as its name followed by `key=value` pairs.
fn to_text(event: &str) -> String {
    let Ok(Value::Object(mut fields)) = serde_json::from_str(event) else {
        return printable(event);
    };

    let mut take = |field: &str| fields.remove(field);
    let name = take("event").and_then(|name| name.as_str().map(str::to_owned)).unwrap_or_default();
    if name == "snapshot" {
        let count = |list: Option<Value>| list.and_then(|list| list.as_array().map(Vec::len));
        let members = count(take("members"));
        let children = count(take("children"));
        let members = members.unwrap_or_default();
        let children = children.unwrap_or_default();
        return format!("snapshot     {members} members, {children} children");
    }

    let mut text = format!("{name:<12}");
    // Print the id first.
    let id = take("id").map(|id| ("id".to_owned(), id));
    for (field, value) in id.into_iter().chain(fields) {
        let value = match &value {
            Value::Null => continue,
            Value::String(value) => value.clone(),
            // Abbreviate a nested object to its name or state.
            Value::Object(inner) => inner
                .get("name")
                .or_else(|| inner.get("state"))
                .and_then(Value::as_str)
                .map_or_else(|| value.to_string(), str::to_owned),
            Value::Bool(_) | Value::Number(_) | Value::Array(_) => value.to_string(),
        };
        text.extend([" ", &field, "=", &value]);
    }
    printable(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_reassembled_from_chunks() {
        let mut lines = Lines::default();
        assert!(lines.take(b"data: a").is_empty());
        assert_eq!(lines.take("ü\n\ndata".as_bytes()), ["data: aü", ""]);
        assert_eq!(lines.take(b": b\n"), ["data: b"]);
    }

    #[test]
    fn event_is_formatted_as_one_line() {
        let text = to_text(
            r#"{"event":"child","attempt":1,"id":"a\nb","status":{"state":"running"},"member":"m","token":null}"#,
        );
        assert_eq!(text, "child        id=a b attempt=1 member=m status=running");
        let text =
            to_text(r#"{"event":"snapshot","members":[1],"children":[],"health":"healthy"}"#);
        assert_eq!(text, "snapshot     1 members, 0 children");
        let text = to_text(r#"{"event":"member-gone","member":{"name":"m"},"reason":"failed"}"#);
        assert_eq!(text, "member-gone  member=m reason=failed");
    }
}
