//! Writes values as YAML in which Ansible takes no text for a Jinja template.

use std::path::Path;

use serde::Serialize;
use serde_json::{Value as Json, json};

use crate::nsctl::failure::{Failure, failed};

/// Returns one line `NAME: VALUE` for each field of a struct, each after `indent`.
pub(super) fn mapping(fields: &impl Serialize, indent: &str) -> String {
    let mut text = String::new();
    for (name, field) in json!(fields).as_object().into_iter().flatten() {
        text += &format!("{indent}{name}: {}\n", value(field));
    }
    text
}

/// Returns a string with Ansible's tag `!unsafe`, which turns templating off. It is pure ASCII, whatever the text.
pub(super) fn string(text: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        match c {
            '"' | '\\' => escaped.extend(['\\', c]),
            ' '..='~' => escaped.push(c),
            _ => escaped += &format!("\\U{:08x}", u32::from(c)),
        }
    }
    format!("!unsafe \"{escaped}\"")
}

/// Returns a path as text, which is all that Ansible can take.
pub(super) fn path_text(path: &Path) -> Result<String, Failure> {
    match path.to_str() {
        Some(text) => Ok(text.to_owned()),
        None => Err(failed(
            format!("the path {path:?} is not UTF-8, which Ansible needs"),
            "move it to another place",
        )),
    }
}

fn value(json: &Json) -> String {
    match json {
        Json::String(text) => string(text),
        Json::Array(items) => {
            let items: Vec<String> = items.iter().map(value).collect();
            format!("[{}]", items.join(", "))
        }
        other => other.to_string(),
    }
}
