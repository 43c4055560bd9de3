//! Edits single keys of a TOML file, and keeps all other lines and comments.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use hearth_settings::Sources;
use hearth_settings::table::TABLE;
use hearth_text::TextFile;
use toml::{Table, Value};
use toml_edit::{Decor, DocumentMut, Item};

use super::files::{FILE_LEN_MAX, HEARTHD_TOML, PUBLIC_MODE, SECRET_MODE};
use crate::nsctl::config_file::read_toml;
use crate::nsctl::failure::{Failure, failed};

/// A TOML file in memory: `hearthd.toml`, `nsctl.toml` or `cluster.toml`.
///
/// A *mark* is a comment at the end of a line. By it, a later run tells the lines that `nsctl` owns from those of a person.
#[derive(Clone)]
pub(crate) struct Document {
    /// The text, with its layout and comments.
    lines: DocumentMut,
    /// The values in `lines`.
    values: Table,
    /// The values before any edit.
    original: Table,
}

/// A key whose value differs from that in the file on disk.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SettingChange {
    pub(crate) key: String,
    /// `None` if the key is new.
    pub(crate) old: Option<Value>,
    /// `None` if the key is removed.
    pub(crate) new: Option<Value>,
}

impl fmt::Display for SettingChange {
    /// Describes the change, without the value of a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let Some(new) = &self.new else {
            return write!(f, "{key} removed");
        };
        if is_secret(key) {
            return write!(f, "{key} set");
        }
        match &self.old {
            Some(old) if !old.is_array() => write!(f, "{key} = {new} (was {old})"),
            _ => write!(f, "{key} = {new}"),
        }
    }
}

impl Document {
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let unreadable = |reason| failed(reason, "correct the file; nothing was changed");
        // Check the syntax with this reader first, because its errors do not quote the line, which may hold a key.
        read_toml(path).map_err(unreadable)?;
        let text = TextFile::new(path, FILE_LEN_MAX)
            .read()
            .map_err(|error| unreadable(error.to_string()))?;
        Self::parse(&text)
    }

    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let values: Table = text.parse().map_err(std::io::Error::other)?;
        let lines = text.parse().map_err(std::io::Error::other)?;
        Ok(Self {
            lines,
            original: values.clone(),
            values,
        })
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        self.values.get(key)
    }

    pub(crate) fn string(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    /// Returns the port in a value such as `9093` or `"0.0.0.0:9093"`.
    pub(crate) fn port(&self, key: &str) -> Option<u16> {
        match self.get(key)? {
            Value::String(text) => text.rsplit(':').next()?.parse().ok(),
            other => other.as_integer()?.try_into().ok(),
        }
    }

    /// Returns the node's data directory, or `None` if it keeps its names in memory.
    pub(crate) fn data_dir(&self) -> Option<&str> {
        self.string("storage")?.strip_prefix("rocksdb:")
    }

    /// Returns the peer addresses of the nodes with which this one forms a cluster if it has no data, including its own.
    pub(crate) fn founders(&self) -> BTreeSet<String> {
        let Some(list) = self.get("initial-cluster") else {
            return BTreeSet::new();
        };
        list.clone().try_into().unwrap_or_default()
    }

    /// Sets a value. An existing line keeps its place and its comments.
    pub(crate) fn set(&mut self, key: &str, value: impl Into<Value>) {
        let value = value.into();
        if self.get(key) == Some(&value) {
            return;
        }
        let mut new: toml_edit::Value = value.to_string().parse().expect("a value prints as TOML");
        if let Some(old) = self.lines.get(key).and_then(Item::as_value) {
            *new.decor_mut() = old.decor().clone();
        }
        self.lines[key] = Item::Value(new);
        self.values.insert(key.to_owned(), value);
    }

    /// Removes a key's line, and keeps the comments above it.
    pub(crate) fn remove(&mut self, key: &str) {
        let keys = self.lines.iter().map(|(name, _)| name.to_owned());
        let next_key = keys.skip_while(|name| name != key).nth(1);
        let Some((removed, _)) = self.lines.remove_entry(key) else {
            return;
        };
        self.values.remove(key);

        // toml_edit stores those comments with the key, so move them to the next key, or to the end of the file.
        let comments = comments_above(removed.leaf_decor());
        if let Some(mut next) = next_key.and_then(|name| self.lines.key_mut(&name)) {
            let joined = format!("{comments}{}", comments_above(next.leaf_decor()));
            next.leaf_decor_mut().set_prefix(joined);
        } else {
            let trailing = self.lines.trailing().as_str().unwrap_or_default();
            self.lines.set_trailing(format!("{comments}{trailing}"));
        }
    }

    /// Adds `mark` at the end of a key's line, unless it is there.
    pub(crate) fn mark(&mut self, key: &str, mark: &str) {
        let Some(value) = self.lines.get_mut(key).and_then(Item::as_value_mut) else {
            return;
        };
        let comment = comment_after(value);
        if !comment.contains(mark) {
            let joined = format!("{comment}  {mark}");
            value.decor_mut().set_suffix(joined);
        }
    }

    /// Takes `mark` off a key's line, and keeps any other comment there.
    pub(crate) fn unmark(&mut self, key: &str, mark: &str) {
        if let Some(value) = self.lines.get_mut(key).and_then(Item::as_value_mut) {
            let rest = comment_after(value).replace(mark, "");
            value.decor_mut().set_suffix(rest.trim_end());
        }
    }

    /// Returns the keys whose lines have `mark`.
    pub(crate) fn marked(&self, mark: &str) -> Vec<String> {
        let mut keys = Vec::new();
        for (key, item) in self.lines.iter() {
            if let Some(value) = item.as_value()
                && comment_after(value).contains(mark)
            {
                keys.push(key.to_owned());
            }
        }
        keys
    }

    /// Removes the lines that have `mark`.
    pub(crate) fn remove_marked(&mut self, mark: &str) {
        for key in self.marked(mark) {
            self.remove(&key);
        }
    }

    /// Returns the edits since the file was read: first the keys that were set, and then those that were removed.
    pub(crate) fn changes(&self) -> Vec<SettingChange> {
        let removed = self.original.keys().filter(|key| self.get(key).is_none());
        let keys = self.values.keys().chain(removed);
        keys.filter(|key| self.has_changed(key))
            .map(|key| SettingChange {
                key: key.clone(),
                old: self.original.get(key).cloned(),
                new: self.get(key).cloned(),
            })
            .collect()
    }

    /// Returns true if an edit has set, changed or removed this key.
    pub(crate) fn has_changed(&self, key: &str) -> bool {
        self.original.get(key) != self.get(key)
    }

    /// Returns the mode for its file, which is closed to other users if it holds a secret such as an HMAC key.
    pub(crate) fn mode(&self) -> u32 {
        // In `cluster.toml`, a secret is under `[settings]`.
        let table = self.get("settings").and_then(Value::as_table);
        let mut keys = table.unwrap_or(&self.values).keys();
        if keys.any(|key| is_secret(key)) {
            SECRET_MODE
        } else {
            PUBLIC_MODE
        }
    }

    /// Returns the HMAC key in a host's settings. An empty one turns the key off.
    pub(crate) fn hmac_key(&self) -> Option<&Value> {
        self.get("key").filter(|key| key.as_str() != Some(""))
    }

    /// Returns the settings as `hearthd` would read them on its host.
    pub(crate) fn sources(&self) -> Sources {
        Sources::of_another_host(HEARTHD_TOML, &self.text())
    }

    pub(crate) fn text(&self) -> String {
        self.lines.to_string()
    }
}

fn is_secret(key: &str) -> bool {
    let mut rows = TABLE.iter().map(|setting| setting.row());
    rows.any(|row| row.name == key && row.is_secret)
}

fn comments_above(decor: &Decor) -> &str {
    let prefix = decor.prefix().and_then(|raw| raw.as_str());
    prefix.unwrap_or_default()
}

fn comment_after(value: &toml_edit::Value) -> &str {
    let suffix = value.decor().suffix().and_then(|raw| raw.as_str());
    suffix.unwrap_or_default()
}
