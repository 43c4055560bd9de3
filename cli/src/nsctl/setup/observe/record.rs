//! The record of what was applied, by which a copy of the cluster's directory notices that it is behind.
//!
//! Each run of `apply` that changes a host has a line `TIME USER@MACHINE ID`. `admin/applied.txt` has the lines that this copy
//! knows, in any order. `/etc/hearth/.applied` has that of the last run, and the node reports it.

use std::path::Path;
use std::time::SystemTime;

use hearth_cli::MemberStatus;
use hearth_text::TextFile;

use crate::nsctl::failure::Failure;
use crate::nsctl::setup::observe::comparison::running;
use crate::nsctl::setup::render::transaction as directory;
use crate::nsctl::setup::render::transaction::{Edit, PUBLIC};
use crate::nsctl::setup::spec::document::FILE_LEN_MAX;
use crate::nsctl::setup::spec::host::{ADMIN, failed};

const APPLIED: &str = "applied.txt";

pub(crate) const CATCH_UP: &str =
    "get the current copy of the directory, as by `git pull`, and make your change there";

pub(crate) struct Record(String);

impl Record {
    pub(crate) fn read(out: &Path) -> Result<Self, Failure> {
        let path = out.join(ADMIN).join(APPLIED);
        let text = (path.exists()).then(|| TextFile::new(&path, FILE_LEN_MAX).read());
        let hint = "correct the file; only its latest lines matter";
        let text = text
            .transpose()
            .map_err(|it| failed(it.to_string(), hint))?;
        Ok(Self(text.unwrap_or_default()))
    }

    /// Describes the latest of these runs that this copy does not know.
    pub(crate) fn unknown(&self, runs: impl Iterator<Item = String>) -> Option<String> {
        let is_known = |run: &str| self.0.contains(run.rsplit(' ').next().unwrap_or(run));
        let run = runs.filter(|it| !is_known(it)).max()?;
        Some(format!(
            "this copy of the directory is behind: {ADMIN}/{APPLIED} lacks the hosts' last change, {run:?}"
        ))
    }

    /// Adds a run, and returns its line.
    pub(crate) fn add(&self, out: &Path) -> Result<String, Failure> {
        let user = std::env::var("USER").unwrap_or("somebody".to_owned());
        let mut who = user + "@" + &dns_lookup::get_hostname().unwrap_or_default();
        who.retain(|c| c.is_ascii_alphanumeric() || "@-_.".contains(c));
        let time = humantime::format_rfc3339_seconds(SystemTime::now());
        let run = format!("{time} {who:.100} {:016x}", rand::random::<u64>());
        let text = Vec::from_iter(self.0.lines().chain([&run, ""])).join("\n");
        let edit = Edit::new(out.join(ADMIN).join(APPLIED), PUBLIC, text);
        directory::change(out, &[edit], &[]).map(|()| run)
    }
}

/// Returns the last run on a member's host. Releases before 0.7.0 do not tell it.
pub(crate) fn last_run(member: &MemberStatus) -> Option<String> {
    running(member)?.contents.remove("applied")
}
