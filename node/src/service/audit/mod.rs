//! The audit log: a JSON line for each change that a client asks this node for, whatever becomes of it.
//!
//! Lines go through a `LineQueue`, so that a slow disk delays no client. Lines that do not fit are lost, and the log of
//! the node says how many. Lines are not synced: those of the last seconds may be missing after a power failure.
//!
//! ```json
//! {"time":"2026-03-01T12:00:00.123Z","peer":"10.1.0.7:51344","who":"cert:lab7","via":"pyro5","action":"register",
//!  "name":"sensor.1","uri":"PYRO:obj_7@10.1.0.7:4000","tags":["lab"],"revision":"81552.3","result":"ok"}
//! ```

pub(super) mod audited;

use std::borrow::Cow;
use std::fmt;
use std::io::{self, Write};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use governor::{DefaultDirectRateLimiter, Quota};
use hearth_raft::Replica;
use hearth_storage::Tags;
use hearth_text::is_invisible;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};
use tokio::sync::watch;

use crate::config::AuditConfig;
use crate::logging::line_queue::LineQueue;
use crate::logging::log_file::{LogFile, Rotation};

/// Maximum length of each text in a line, in bytes.
const TEXT_LEN_MAX: usize = 1024;
/// Maximum number of tags in a line.
const TAG_COUNT_MAX: usize = 32;
/// Stands for the rest of a text, and for further tags.
const MORE: &str = "…";
/// The longest time that the end of a node waits for unwritten lines.
const LAST_LINES_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the writer lets lines gather. Waking it for each line would slow down the calls that cause them.
const WRITER_REST: Duration = Duration::from_millis(1);
/// Interval at which a log that cannot be written becomes an alarm.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// The lines about refusals at the door: 100 at once, and then no more than the lowest `--limit-calls` lets one client
/// cause. Such a refusal costs a stranger nothing, and must not push the real changes out of the log.
const REFUSALS: Quota =
    Quota::per_second(NonZeroU32::MIN).allow_burst(NonZeroU32::new(100).expect("not 0"));

/// The audit log of a node. Clones share it. The default writes nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Audit(Option<Arc<Lines>>);

/// The queue of the lines. Dropping it waits for unwritten lines.
#[derive(Debug)]
struct Lines {
    queue: LineQueue,
    /// The path of the file, for operators.
    file: String,
    /// True while lines cannot be written.
    has_failed: Arc<AtomicBool>,
    refusals: DefaultDirectRateLimiter,
    /// The number of refusals that no line counts yet, and a line about the last one that counts them all.
    unwritten: Mutex<(u64, Vec<u8>)>,
}

impl Lines {
    fn write_refusals(&self) {
        let (count, line) = std::mem::take(&mut *self.unwritten.lock());
        if count > 0 {
            self.queue.push(&line);
        }
    }
}

impl Drop for Lines {
    fn drop(&mut self) {
        self.write_refusals();
        self.queue.flush(LAST_LINES_TIMEOUT);
    }
}

/// A change that a client asks for, as far as the log shows it. A key without a value is left out.
#[derive(Debug, Default, Serialize)]
pub(crate) struct AuditRecord {
    /// `register`, `remove`, `set_metadata`, `undo`, `grant_lease`, `revoke_lease`, or a call that administers the cluster.
    action: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    regex: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    uri: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tags: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<String>,
    /// The duration of a new lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    seconds: Option<f64>,
    /// The number of names that were removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) count: Option<u64>,
    /// The revision that an undo takes back.
    #[serde(skip_serializing_if = "Option::is_none")]
    removal: Option<String>,
    /// The revision or the duration since which an undo takes all removals back.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<String>,
    /// The revision at which names have changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
    /// The others, for a removal that takes a command for each text of its owner.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    more_revisions: Vec<String>,
}

/// A line of the log.
#[derive(Serialize)]
struct Line<'a> {
    time: String,
    peer: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    who: Option<Cow<'a, str>>,
    via: &'static str,
    #[serde(flatten)]
    deed: &'a AuditRecord,
    result: Cow<'a, str>,
    /// The number of refusals before this one that have no line.
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<u64>,
}

impl AuditRecord {
    pub(crate) fn new(action: &'static str) -> Self {
        Self {
            action,
            ..Self::default()
        }
    }

    pub(crate) fn name(mut self, name: &str) -> Self {
        self.name = Some(cut(name).into_owned());
        self
    }

    pub(crate) fn uri(mut self, uri: &str) -> Self {
        self.uri = Some(cut(uri).into_owned());
        self
    }

    pub(crate) fn lease(mut self, id: &str) -> Self {
        self.lease = Some(cut(id).into_owned());
        self
    }

    pub(crate) fn removal(mut self, revision: &str) -> Self {
        self.removal = Some(cut(revision).into_owned());
        self
    }

    pub(crate) fn since(mut self, since: &str) -> Self {
        self.since = Some(cut(since).into_owned());
        self
    }

    pub(super) const fn seconds(mut self, seconds: f64) -> Self {
        self.seconds = Some(seconds);
        self
    }

    pub(super) fn regex(mut self, pattern: &str) -> Self {
        self.regex = Some(cut(pattern).into_owned());
        self
    }

    pub(super) fn prefixes(mut self, prefixes: &[String]) -> Self {
        self.prefix = Some(cut(&first(prefixes.iter()).join(", ")).into_owned());
        self
    }

    pub(super) fn tags(mut self, tags: Option<&Tags>) -> Self {
        self.tags = tags.map(|tags| first(tags.iter()));
        self
    }
}

impl Audit {
    /// Opens the log. Without a configuration, it writes nothing.
    ///
    /// # Errors
    /// The error of the operating system, with the name of the file.
    pub(crate) fn open(config: Option<&AuditConfig>) -> io::Result<Self> {
        let Some(config) = config else {
            return Ok(Self::default());
        };
        let path = config.file.display().to_string();
        let rotation = Rotation {
            len_max: config.len_max,
            keep_count: config.keep_count,
        };
        let file = LogFile::open(&config.file, Some(rotation)).map_err(|error| {
            let text = format!("cannot open the audit log {path} (--audit-log): {error}");
            io::Error::new(error.kind(), text)
        })?;
        let (has_failed, name) = (file.failure(), path.clone());
        let tell_lost = move |count: u64| {
            tracing::error!(file = name, count, "lines of the audit log were lost");
        };
        Ok(Self(Some(Arc::new(Lines {
            queue: LineQueue::start_with_rest("hearth-audit", WRITER_REST, file, tell_lost)?,
            file: path,
            has_failed,
            refusals: DefaultDirectRateLimiter::direct(REFUSALS),
            unwritten: Mutex::default(),
        }))))
    }

    /// Keeps an alarm while lines cannot be written, and sums up refusals that have no line, until `stopped` turns true.
    pub(crate) async fn attend(self, replica: Replica, mut stopped: watch::Receiver<bool>) {
        loop {
            self.0.iter().for_each(|lines| lines.write_refusals());
            replica.set_alarms("audit", self.alarm().into_iter().collect());
            tokio::select! {
                _ = stopped.wait_for(|&stops| stops) => return,
                () = tokio::time::sleep(LOOK_INTERVAL) => {}
            }
        }
    }

    fn alarm(&self) -> Option<String> {
        let lines = self.0.as_ref()?;
        lines.has_failed.load(Ordering::Relaxed).then(|| {
            format!(
                "the audit log {} cannot be written, and its lines are lost; the log of the node has the reason, such as \
                 a full disk",
                lines.file
            )
        })
    }

    /// Returns true if the log is written. Otherwise there is no need to prepare a [`AuditRecord`].
    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Appends a line about `deed`. `who` is what the client has proved, or the right that it used, and `result` is `ok` or
    /// the text of the error. Never waits for the disk.
    pub(super) fn note(
        &self,
        peer: &dyn fmt::Display,
        who: Option<&str>,
        via: &'static str,
        deed: &AuditRecord,
        result: &str,
    ) {
        if let Some(lines) = &self.0 {
            lines
                .queue
                .push(&Line::new(peer, who, via, deed, result).json());
        }
    }

    /// Like [`Self::note`], for a change whose client was not admitted. Beyond [`REFUSALS`], one line stands for many.
    pub(super) fn note_refusal(
        &self,
        peer: &dyn fmt::Display,
        who: Option<&str>,
        via: &'static str,
        deed: &AuditRecord,
        result: &str,
    ) {
        let Some(lines) = &self.0 else {
            return;
        };
        let mut line = Line::new(peer, who, via, deed, result);
        let mut unwritten = lines.unwritten.lock();
        line.left_out = Some(unwritten.0).filter(|count| *count > 0);
        *unwritten = (unwritten.0 + 1, line.json());
        drop(unwritten);
        if lines.refusals.check().is_ok() {
            lines.write_refusals();
        }
    }
}

impl<'a> Line<'a> {
    fn new(
        peer: &dyn fmt::Display,
        who: Option<&'a str>,
        via: &'static str,
        deed: &'a AuditRecord,
        result: &'a str,
    ) -> Self {
        Self {
            time: humantime::format_rfc3339_millis(SystemTime::now()).to_string(),
            peer: peer.to_string(),
            who: who.map(cut),
            via,
            deed,
            result: cut(result),
            left_out: None,
        }
    }

    fn json(&self) -> Vec<u8> {
        let mut json = Vec::new();
        // Texts and numbers can always be written as JSON.
        let _ = self.serialize(&mut Serializer::with_formatter(&mut json, VisibleJson));
        json.push(b'\n');
        json
    }
}

/// Writes JSON in which the characters of [`is_invisible`] are escapes. Names come from strangers, and operators read this
/// log in terminals. For programs, the texts stay the same.
struct VisibleJson;

impl Formatter for VisibleJson {
    fn write_string_fragment<W>(&mut self, writer: &mut W, fragment: &str) -> io::Result<()>
    where
        W: ?Sized + Write,
    {
        let mut rest = fragment;
        while let Some((start, unseen)) = rest.char_indices().find(|&(_, char)| is_invisible(char))
        {
            writer.write_all(&rest.as_bytes()[..start])?;
            for unit in unseen.encode_utf16(&mut [0; 2]) {
                write!(writer, "\\u{unit:04x}")?;
            }
            rest = &rest[start + unseen.len_utf8()..];
        }
        writer.write_all(rest.as_bytes())
    }
}

/// Returns a text with at most [`TEXT_LEN_MAX`] bytes. A longer one ends in `…`.
pub(super) fn cut(text: &str) -> Cow<'_, str> {
    if text.len() <= TEXT_LEN_MAX {
        return Cow::Borrowed(text);
    }
    let end = text.floor_char_boundary(TEXT_LEN_MAX - MORE.len());
    Cow::Owned(format!("{}{MORE}", &text[..end]))
}

/// Returns the first tags or prefixes, and `…` if there are more.
fn first<'a>(texts: impl ExactSizeIterator<Item = &'a String>) -> Vec<String> {
    let more = (texts.len() > TAG_COUNT_MAX).then(|| MORE.to_owned());
    let first = texts.take(TAG_COUNT_MAX).map(|text| cut(text).into_owned());
    first.chain(more).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn audit_to(file: &Path) -> Audit {
        let config = AuditConfig {
            file: file.to_owned(),
            len_max: 1 << 20,
            keep_count: 1,
        };
        Audit::open(Some(&config)).unwrap()
    }

    fn note(audit: &Audit, name: &str, tags: &Tags) {
        let deed = AuditRecord::new("register").name(name).tags(Some(tags));
        audit.note(&"10.1.0.7:4000", None, "pyro5", &deed, "ok");
    }

    #[test]
    fn each_deed_is_one_line_whatever_its_texts_hold() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("audit.log");
        let audit = audit_to(&file);
        let names = ["plain", "two\nlines \"quoted\" \u{7}", &"ü".repeat(100_000)];
        let tags: Tags = (0..1000).map(|index| format!("tag {index:04}")).collect();
        for name in names {
            note(&audit, name, &tags);
        }
        drop(audit);
        let text = std::fs::read_to_string(&file).unwrap();
        let lines: Vec<serde_json::Value> = text
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        assert_eq!(lines.len(), names.len());
        assert_eq!(lines[1]["name"], names[1]);
        let long = lines[2]["name"].as_str().unwrap();
        assert!(long.len() <= TEXT_LEN_MAX && long.ends_with("ü…"), "{long}");
        assert_eq!(cut(long), long);
        let tags = lines[0]["tags"].as_array().unwrap();
        assert_eq!(tags.len(), TAG_COUNT_MAX + 1);
        assert!(lines[0].get("who").is_none() && lines[0].get("count").is_none());
        let time = lines[0]["time"].as_str().unwrap();
        assert!(
            humantime::parse_rfc3339(time).is_ok() && time.len() == 24,
            "{time}"
        );
    }

    #[test]
    fn no_name_controls_the_terminal_of_a_reader() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("audit.log");
        let audit = audit_to(&file);
        let name = "ü\u{7f}\u{9b}31m\u{202e}gpj\u{2028}\u{e0041}.exe";
        note(&audit, name, &Tags::new());
        drop(audit);
        let text = std::fs::read_to_string(&file).unwrap();
        let escaped = r"ü\u007f\u009b31m\u202egpj\u2028\udb40\udc41.exe";
        assert!(text.contains(escaped), "{text:?}");
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["name"], name);
    }

    #[test]
    fn nothing_is_written_without_a_file_and_a_bad_one_is_named() {
        let off = Audit::open(None).unwrap();
        assert!(!off.is_on());
        note(&off, "name", &Tags::new());
        let config = AuditConfig {
            file: "/proc/no/such/file".into(),
            len_max: 1 << 20,
            keep_count: 1,
        };
        let error = Audit::open(Some(&config)).unwrap_err().to_string();
        assert!(
            error.contains("/proc/no/such/file (--audit-log)"),
            "{error}"
        );
    }
}
