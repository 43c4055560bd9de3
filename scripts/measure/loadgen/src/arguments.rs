//! Options of the form `--name value`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use crate::Result;

/// The options that a command has not taken yet.
pub struct Arguments(BTreeMap<String, String>);

impl Arguments {
    pub fn parse(mut words: impl Iterator<Item = String>) -> Result<Self> {
        let mut options = BTreeMap::new();
        while let Some(name) = words.next() {
            let value = words.next().ok_or(format!("{name} needs a value"))?;
            options.insert(name, value);
        }
        Ok(Self(options))
    }

    pub fn optional<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<Option<T>> {
        let parse = |text: String| {
            text.parse()
                .map_err(|error| format!("invalid {name} '{text}': {error}"))
        };
        Ok(self.0.remove(name).map(parse).transpose()?)
    }

    pub fn take<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<T> {
        Ok(self.optional(name)?.ok_or(format!("{name} is missing"))?)
    }

    /// Fails if an option is left.
    pub fn finish(self) -> Result<()> {
        match self.0.keys().next() {
            Some(name) => Err(format!("unknown option {name}").into()),
            None => Ok(()),
        }
    }
}
