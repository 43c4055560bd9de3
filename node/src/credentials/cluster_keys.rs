//! The files of cluster keys and of bearer tokens, which have the same form.

use hearth_admin::proof::KEY_COUNT_MAX;
use hearth_raft::ClusterKeys;
use hearth_text::{Secrets, TextFile};

use super::followed::{Found, Replaceable};
use crate::platform::file_mode;

/// Length of a secret in bytes below which it could be guessed.
const LEN_SAFE: usize = 16;

/// What the secrets of a file are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// `--cluster-key-file`. The first key is the one that this node proves.
    Cluster,
    /// `--http-token-file`.
    Http,
}

/// Reads the secrets in a file.
///
/// # Errors
/// A text for operators if the file cannot be read, holds no secrets or too many, or is open to other users.
pub(crate) fn read(file: &str, purpose: Purpose) -> Result<Found<Secrets>, String> {
    let read = TextFile::new(file, Secrets::FILE_LEN_MAX).read_bytes();
    let (bytes, metadata) = read.map_err(|error| error.to_string())?;
    let open_to_others = file_mode::check_secret(file, &metadata)?;
    let value = Secrets::parse(&bytes, KEY_COUNT_MAX).map_err(|error| format!("{file} {error}"))?;
    let mut warnings = warnings(file, &value, purpose);
    warnings.extend(open_to_others);
    Ok(Found { value, warnings })
}

fn warnings(file: &str, secrets: &Secrets, purpose: Purpose) -> Vec<String> {
    let (noun, option) = match purpose {
        Purpose::Cluster => ("cluster key", "--cluster-key-file"),
        Purpose::Http => ("token", "--http-token-file"),
    };
    let mut warnings = Vec::new();
    if let Some(len) = secrets
        .listed
        .iter()
        .map(Vec::len)
        .find(|&len| len < LEN_SAFE)
    {
        warnings.push(format!(
            "{file}: a {noun} has only {len} bytes and could be guessed; use {LEN_SAFE} or more"
        ));
    }
    let has_remark = |key: &Vec<u8>| {
        str::from_utf8(key).is_ok_and(|key| key.contains(" #") || key.contains("\t#"))
    };
    if let Some(flaw) = secrets.flaw {
        warnings.push(format!(
            "{file} is one {noun} as a whole, with all its lines and comments: {flaw}"
        ));
    } else if secrets.listed.iter().any(has_remark) {
        warnings.push(format!(
            "{file}: the text after # belongs to the {noun} before it; a comment needs a line of its own"
        ));
    }
    let with_option = |warning| format!("{option}: {warning}");
    warnings.into_iter().map(with_option).collect()
}

/// Puts the secrets of a file into use.
pub(crate) fn set(keys: &ClusterKeys, secrets: Secrets) {
    keys.set_with_spellings(secrets.listed, secrets.undecoded);
}

/// The secrets in use.
#[derive(Debug)]
pub(crate) struct InUse {
    pub(crate) purpose: Purpose,
    pub(crate) keys: ClusterKeys,
}

impl InUse {
    /// Returns how a file shows that it is damaged, although a start would take it.
    fn damage(&self, new: &Secrets) -> Option<&'static str> {
        let in_use = self.keys.all();
        let any = |is: &dyn Fn(&[u8]) -> bool| in_use.iter().any(|key| is(key));
        let last = new.listed.last()?;
        if any(&|key| key == last) {
            return None;
        }
        let is_first_short = last.len() < LEN_SAFE && !any(&|key| key.len() < LEN_SAFE);
        if !new.is_terminated && (is_first_short || any(&|key| key.starts_with(last))) {
            return Some("seems to be cut off; if it is complete, end its last line");
        }
        // A line was added in another encoding.
        let is_swallowed =
            |key: &[u8]| !key.is_empty() && last.windows(key.len()).any(|part| part == key);
        (str::from_utf8(last).is_err() && any(&is_swallowed)).then_some("is no longer text")
    }
}

impl Replaceable for InUse {
    type Value = Secrets;

    fn names(&self) -> (&'static str, &'static str) {
        match self.purpose {
            Purpose::Cluster => ("the cluster keys", "--cluster-key-file"),
            Purpose::Http => ("the HTTP tokens", "--http-token-file"),
        }
    }

    fn read(&self, file: &str) -> Result<Found<Secrets>, String> {
        let found = read(file, self.purpose)?;
        match self.damage(&found.value) {
            Some(damage) => Err([vec![format!("{file} {damage}")], found.warnings]
                .concat()
                .join("; ")),
            None => Ok(found),
        }
    }

    fn replace(&self, secrets: Secrets) -> bool {
        let before = self.keys.all();
        set(&self.keys, secrets);
        self.keys.all() != before
    }
}
