//! Names the field in which two specs differ. It omits the values, which may be secrets.

use pogo_core::spec::ChildSpec;
use serde_json::Value;

/// The first field in which two specs differ.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Field {
    /// The names from the spec down to the field, such as `args.topics`.
    pub(super) path: String,
    /// Whether the field has the same elements in another order.
    pub(super) is_reordered: bool,
}

pub(super) fn first_difference(ours: &ChildSpec, theirs: &ChildSpec) -> Option<Field> {
    let [ours, theirs] = [ours, theirs].map(serde_json::to_value);
    compare(&ours.ok()?, &theirs.ok()?)
}

fn compare(ours: &Value, theirs: &Value) -> Option<Field> {
    if let (Value::Object(ours), Value::Object(theirs)) = (ours, theirs) {
        return ours.keys().chain(theirs.keys()).find_map(|name| {
            let [ours, theirs] =
                [ours, theirs].map(|object| object.get(name).unwrap_or(&Value::Null));
            let inner = compare(ours, theirs)?;
            let separator = if inner.path.is_empty() { "" } else { "." };
            Some(Field { path: format!("{name}{separator}{}", inner.path), ..inner })
        });
    }

    let sorted = |value: &Value| {
        let mut elements: Vec<_> = value.as_array()?.iter().map(Value::to_string).collect();
        elements.sort_unstable();
        Some(elements)
    };
    (ours != theirs).then(|| Field {
        path: String::new(),
        is_reordered: sorted(ours).is_some_and(|elements| Some(elements) == sorted(theirs)),
    })
}

#[cfg(test)]
mod tests {
    use pogo_core::spec::{Args, Restart};
    use serde_json::json;

    use super::*;

    fn spec(args: &Value) -> ChildSpec {
        ChildSpec::of_kind("a".parse().unwrap(), "k".parse().unwrap(), Args::from_value(args))
    }

    #[test]
    fn difference_names_the_field_and_detects_reordering() {
        let field = |path: &str, is_reordered| Some(Field { path: path.to_owned(), is_reordered });
        let ours = spec(&json!({"limit": 1, "topics": ["a", "b"]}));
        let reordered = spec(&json!({"limit": 1, "topics": ["b", "a"]}));
        assert_eq!(first_difference(&ours, &reordered), field("args.topics", true));
        let changed = spec(&json!({"limit": 2, "topics": ["a", "b"]}));
        assert_eq!(first_difference(&ours, &changed), field("args.limit", false));
        let transient = ours.clone().restart(Restart::Transient);
        assert_eq!(first_difference(&ours, &transient), field("restart", false));
        assert_eq!(first_difference(&ours, &ours), None);
    }
}
