//! The access rules in force, and the file that they are read from.

use std::sync::Arc;

use hearth_admin::access::{Access, FILE_LEN_MAX};
use hearth_raft::StorageLocation;
use hearth_text::TextFile;
use ipnet::IpNet;
use parking_lot::RwLock;

use super::admission::Admission;
use super::followed::{Found, Replaceable};
use crate::platform::file_mode;

/// The access rules of a node. Clones share them: [`Self::set`] takes effect on all clones.
#[derive(Debug, Clone, Default)]
pub struct AccessRules(Arc<RwLock<Access>>, Arc<[IpNet]>);

impl AccessRules {
    /// Creates rules that can be replaced later.
    pub fn new(access: Access) -> Self {
        Self(Arc::new(RwLock::new(access)), Arc::default())
    }

    /// Returns these rules for a server behind HTTP proxies at these addresses, whose word about a client's address counts.
    #[must_use]
    pub fn with_trusted_proxies(self, proxies: Vec<IpNet>) -> Self {
        Self(self.0, proxies.into())
    }

    pub(crate) fn trusted_proxies(&self) -> &[IpNet] {
        &self.1
    }

    /// Replaces the rules. They hold from the next call of each client on.
    pub fn set(&self, access: Access) {
        *self.0.write() = access;
    }

    /// Calls `decide` with the rules in force.
    pub(crate) fn with<T>(&self, decide: impl FnOnce(&Access) -> T) -> T {
        decide(&self.0.read())
    }
}

/// Reads the access file of a server with this storage.
///
/// # Errors
/// A text for operators for each mistake: the file cannot be read, other users can change it, the line is not valid, or
/// the storage does not keep what a rule depends on.
pub(crate) fn read(file: &str, storage: &StorageLocation) -> Result<Found<Access>, Vec<String>> {
    let (text, warning) = text(file).map_err(|reason| vec![reason])?;
    let access = Access::parse(&text).map_err(|mistakes| {
        let named = mistakes.iter().map(|mistake| format!("{file}: {mistake}"));
        named.collect::<Vec<_>>()
    })?;
    if access.needs_owners() && !storage.has_owners() {
        return Err(vec![format!(
            "{file}: write:own depends on who registered a name, which the storages sql:FILE and dbm:FILE do not keep; \
             use rocksdb:DIR, or write:PREFIX"
        )]);
    }
    Ok(Found {
        value: access,
        warnings: Vec::from_iter(warning),
    })
}

/// Returns the text of the file, and a warning about its rights.
fn text(file: &str) -> Result<(String, Option<String>), String> {
    // The limit is on the text, and UTF-16 takes two bytes for most characters.
    let source = TextFile::new(file, 2 * FILE_LEN_MAX as u64);
    let (bytes, metadata) = source.read_bytes().map_err(|error| error.to_string())?;
    let warning = file_mode::check_rules(file, &metadata)?;
    let text = source.decode(&bytes).map_err(|error| error.to_string())?;
    Ok((text, warning))
}

/// The rules in use, and what a server checks new ones against.
#[derive(Debug)]
pub(crate) struct InUse {
    pub(crate) rules: AccessRules,
    pub(crate) storage: StorageLocation,
    pub(crate) admission: Admission,
}

impl Replaceable for InUse {
    type Value = Access;

    fn names(&self) -> (&'static str, &'static str) {
        ("the access rules", "--access")
    }

    fn read(&self, file: &str) -> Result<Found<Access>, String> {
        let found = read(file, &self.storage).map_err(|all| all.join("; "))?;
        let mistakes = self.admission.mistakes(&found.value);
        if !mistakes.is_empty() {
            return Err(mistakes.join("; "));
        }
        Ok(found)
    }

    fn replace(&self, access: Access) -> bool {
        let is_other = self.rules.with(|old| *old != access);
        self.rules.set(access);
        is_other
    }

    fn warnings(&self) -> Vec<String> {
        self.admission.warnings()
    }
}
