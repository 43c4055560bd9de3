//! The record of the runs of `apply`, by which a copy of the cluster's directory notices that it is behind the hosts.
//!
//! Each run that changes a host has a line `TIME USER@MACHINE ID`. `admin/applied.txt` has the lines that this copy knows, in any
//! order. `/etc/hearth/.applied` on each host has the line of the last run there, and the node reports it.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use hearth_cli::MemberStatus;
use hearth_text::TextFile;

use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::setup::render::transaction::{self, Edit};
use crate::nsctl::setup::spec::files::{ADMIN, FILE_LEN_MAX, PUBLIC_MODE};

const APPLIED_TXT: &str = "applied.txt";

/// The hint for a copy that is behind.
pub(crate) const PULL_HINT: &str =
    "get the current copy of the directory, as by `git pull`, and make your change there";

/// The content of `admin/applied.txt`.
pub(crate) struct Record {
    root: PathBuf,
    text: String,
}

impl Record {
    /// Reads the record. A directory without one knows no run.
    pub(crate) fn read(root: &Path) -> Result<Self, Failure> {
        let path = root.join(ADMIN).join(APPLIED_TXT);
        let mut text = String::new();
        if path.exists() {
            let hint = "correct the file; only its latest lines matter";
            text = TextFile::new(&path, FILE_LEN_MAX)
                .read()
                .map_err(|error| failed(error.to_string(), hint))?;
        }
        Ok(Self {
            root: root.to_owned(),
            text,
        })
    }

    /// Returns a sentence that names the latest of the hosts' `runs` that this copy does not know, if there is one.
    ///
    /// The sentence has the run's line, which begins with its time. So of two such sentences, the greater names the later run.
    pub(crate) fn behind_warning(&self, runs: impl Iterator<Item = String>) -> Option<String> {
        // Search the whole text for the id alone, so that line ends and the conflict markers of a merge do not matter.
        let is_known = |run: &str| self.text.contains(run.rsplit(' ').next().unwrap_or(run));
        let run = runs.filter(|run| !is_known(run)).max()?;
        Some(format!(
            "this copy of the directory is behind: {ADMIN}/{APPLIED_TXT} lacks the hosts' last change, {run:?}"
        ))
    }

    /// Appends a new run to the file, and returns its line.
    pub(crate) fn append_run(&self) -> Result<String, Failure> {
        let user = std::env::var("USER").unwrap_or("somebody".to_owned());
        let machine = dns_lookup::get_hostname().unwrap_or_default();
        let mut who = format!("{user}@{machine}");
        who.retain(|c| c.is_ascii_alphanumeric() || "@-_.".contains(c));
        let time = humantime::format_rfc3339_seconds(SystemTime::now());
        let run = format!("{time} {who:.100} {:016x}", rand::random::<u64>());

        let mut text = String::new();
        for line in self.text.lines().chain([run.as_str()]) {
            text += &format!("{line}\n");
        }
        let edit = Edit::new(self.root.join(ADMIN).join(APPLIED_TXT), PUBLIC_MODE, text);
        transaction::commit(&self.root, &[edit], &[])?;
        Ok(run)
    }
}

/// Returns the line of the last run on a member's host.
pub(crate) fn last_run(member: &MemberStatus) -> Option<String> {
    member.settings.as_ref()?.contents.get("applied").cloned()
}
