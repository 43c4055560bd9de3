//! Changes single keys of a TOML file, and keeps all other lines.

use std::collections::BTreeSet;
use std::path::Path;

use hearth_settings::Sources;
use hearth_settings::table::TABLE;
use hearth_text::TextFile;
use toml::{Table, Value};
use toml_edit::{DocumentMut, Item};

use crate::nsctl::config_file::read_toml;
use crate::nsctl::failure::Failure;
use crate::nsctl::setup::render::transaction::{PUBLIC, SECRET};
use crate::nsctl::setup::spec::host::failed;

/// Maximum length in bytes of a file in a cluster's directories.
pub(crate) const FILE_LEN_MAX: u64 = 2 << 20;

/// A file of settings.
#[derive(Clone)]
pub(crate) struct Document {
    lines: DocumentMut,
    values: Table,
    /// The values in the file.
    before: Table,
}

impl Document {
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let unreadable = |reason| failed(reason, "correct the file; nothing was changed");
        // Its error does not quote the line, which may hold a key.
        read_toml(path).map_err(unreadable)?;
        let text = TextFile::new(path, FILE_LEN_MAX).read();
        Self::parse(&text.map_err(|error| unreadable(error.to_string()))?)
    }

    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let values: Table = text.parse().map_err(std::io::Error::other)?;
        let lines = text.parse().map_err(std::io::Error::other)?;
        Ok(Self {
            lines,
            before: values.clone(),
            values,
        })
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        self.values.get(key)
    }

    pub(crate) fn string(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    pub(crate) fn data_dir(&self) -> Option<&str> {
        self.string("storage")?.strip_prefix("rocksdb:")
    }

    /// Returns the peer addresses of the nodes with which this one forms a cluster if it has no data, itself included.
    pub(crate) fn founders(&self) -> BTreeSet<String> {
        let listed = self.get("initial-cluster").cloned();
        listed.and_then(|it| it.try_into().ok()).unwrap_or_default()
    }

    /// Sets a value. Its line keeps its place and its comments.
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

    /// Removes a line. The comments above it stay.
    pub(crate) fn remove(&mut self, key: &str) {
        let above = |decor: &toml_edit::Decor| {
            let prefix = decor.prefix().and_then(|it| it.as_str());
            prefix.unwrap_or_default().to_owned()
        };
        let keys = self.lines.iter().map(|(it, _)| it.to_owned());
        let next = keys.skip_while(|it| it != key).nth(1);
        let Some((old, _)) = self.lines.remove_entry(key) else {
            return;
        };
        self.values.remove(key);
        if let Some(mut next) = next.and_then(|it| self.lines.key_mut(&it)) {
            let both = above(old.leaf_decor()) + &above(next.leaf_decor());
            next.leaf_decor_mut().set_prefix(both);
        } else {
            let both = above(old.leaf_decor()) + self.lines.trailing().as_str().unwrap_or_default();
            self.lines.set_trailing(both);
        }
    }

    /// Adds `comment` at the end of a key's line, unless it is there.
    pub(crate) fn mark(&mut self, key: &str, comment: &str) {
        if let Some(value) = self.lines.get_mut(key).and_then(Item::as_value_mut)
            && !remark(value).contains(comment)
        {
            let both = format!("{}  {comment}", remark(value));
            value.decor_mut().set_suffix(both);
        }
    }

    /// Returns the keys whose lines end with `comment`.
    pub(crate) fn marked(&self, comment: &str) -> Vec<String> {
        let has_it = |item: &Item| {
            item.as_value()
                .is_some_and(|it| remark(it).contains(comment))
        };
        let lines = self.lines.iter().filter(|(_, item)| has_it(item));
        lines.map(|(key, _)| key.to_owned()).collect()
    }

    /// Removes the lines that end with `comment`.
    pub(crate) fn remove_marked(&mut self, comment: &str) {
        self.marked(comment).iter().for_each(|key| self.remove(key));
    }

    /// Returns the keys whose values differ from the file's.
    pub(crate) fn changed(&self) -> Vec<&str> {
        let gone = self.before.keys().filter(|key| self.get(key).is_none());
        let set = self
            .values
            .keys()
            .filter(|key| self.before.get(*key) != self.get(key));
        set.chain(gone).map(String::as_str).collect()
    }

    /// Describes the change of a key, without the value of a secret.
    pub(crate) fn change(&self, key: &str) -> String {
        match (self.before.get(key), self.get(key)) {
            (_, None) => format!("{key} removed"),
            _ if is_secret(key) => format!("{key} set"),
            (Some(old), Some(new)) if !old.is_array() => format!("{key} = {new} (was {old})"),
            (_, Some(new)) => format!("{key} = {new}"),
        }
    }

    /// Returns the mode for its file.
    pub(crate) fn mode(&self) -> u32 {
        let shared = self.get("settings").and_then(Value::as_table);
        let has_secret = shared
            .unwrap_or(&self.values)
            .keys()
            .any(|it| is_secret(it));
        if has_secret { SECRET } else { PUBLIC }
    }

    /// Returns the settings as `hearthd` reads them.
    pub(crate) fn sources(&self) -> Sources {
        Sources::of_another_host(
            crate::nsctl::setup::spec::cluster_file::SETTINGS,
            &self.text(),
        )
    }

    pub(crate) fn text(&self) -> String {
        self.lines.to_string()
    }
}

fn is_secret(key: &str) -> bool {
    (TABLE.iter().map(|it| it.row())).any(|it| it.name == key && it.is_secret)
}

fn remark(value: &toml_edit::Value) -> &str {
    let suffix = value.decor().suffix();
    suffix.and_then(|it| it.as_str()).unwrap_or_default()
}
