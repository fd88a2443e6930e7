//! Interprets a value in dotenv syntax: comments, escapes and substitutions.
//!
//! Dotenv libraries substitute any variable of the process, which would expose the agent's tokens.
//! Errors name no variable, because a `$` may be part of a password.

/// Maximum length of a value after substitution, in bytes. It is Linux's limit for a variable.
const MAX_BYTES: usize = 128 * 1024;

/// Removes a comment from an unquoted value. A `#` starts one only after a space or tab.
pub(super) fn without_comment(text: &str) -> &str {
    let start = [" #", "\t#"].into_iter().filter_map(|mark| text.find(mark)).min();
    start.and_then(|start| text.get(..start)).unwrap_or(text)
}

/// Splits `text` at the first double quote that is not escaped.
pub(super) fn split_at_quote(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|it| {
        let is_end = it == '"' && !is_escaped;
        is_escaped = it == '\\' && !is_escaped;
        is_end
    })
}

/// Replaces escapes and substitutions. Outside double quotes, the only escape is `\$`.
pub(super) fn expand(
    text: &str,
    is_quoted: bool,
    lookup: impl Fn(&str) -> Option<String>,
) -> Result<String, &'static str> {
    let mut value = String::new();
    let mut rest = text.chars();
    while let Some(first) = rest.next() {
        let replacement = match (first, rest.clone().next()) {
            ('\\' | '$', Some('$')) => '$',
            ('\\', Some('n')) if is_quoted => '\n',
            ('\\', Some('r')) if is_quoted => '\r',
            ('\\', Some('t')) if is_quoted => '\t',
            ('\\', Some(second @ ('\\' | '"'))) if is_quoted => second,
            ('$', Some('(')) => {
                return Err("commands are not substituted: put the value in single quotes");
            }
            ('$', Some('{' | '_' | 'A'..='Z' | 'a'..='z')) => {
                let (substitute, after) = substitute(rest.as_str(), &lookup)?;
                value.push_str(&substitute);
                if value.len() > MAX_BYTES {
                    return Err("the value has more than 128 KiB after substitution");
                }
                rest = after.chars();
                continue;
            }
            _ => {
                value.push(first);
                continue;
            }
        };
        value.push(replacement);
        rest.next();
    }
    Ok(value)
}

/// Resolves the reference that follows a `$`. Returns its value and the remaining text.
fn substitute(
    text: &str,
    lookup: impl Fn(&str) -> Option<String>,
) -> Result<(String, &str), &'static str> {
    const UNSET: &str = "the value refers to a variable that is not set: set it earlier, give a \
                         default as in ${NAME:-default}, or put the value in single quotes";
    const UNSUPPORTED: &str = "unsupported substitution: use ${NAME} or ${NAME:-default}, with no \
                               `$` in the default, or put the value in single quotes";
    let Some(braced) = text.strip_prefix('{') else {
        let (name, rest) = split_name(text);
        return Ok((lookup(name).ok_or(UNSET)?, rest));
    };
    let (reference, rest) = braced.split_once('}').ok_or(UNSUPPORTED)?;
    let (name, modifier) = split_name(reference);
    if name.is_empty() || modifier.contains('$') {
        return Err(UNSUPPORTED);
    }
    let value = match modifier.split_once('-') {
        None if modifier.is_empty() => lookup(name).ok_or(UNSET)?,
        Some(("", default)) => lookup(name).unwrap_or_else(|| default.to_owned()),
        Some((":", default)) => {
            lookup(name).filter(|it| !it.is_empty()).unwrap_or_else(|| default.to_owned())
        }
        Some(_) | None => return Err(UNSUPPORTED),
    };
    Ok((value, rest))
}

fn split_name(text: &str) -> (&str, &str) {
    text.split_at(
        text.find(|it: char| !it.is_ascii_alphanumeric() && it != '_').unwrap_or(text.len()),
    )
}
