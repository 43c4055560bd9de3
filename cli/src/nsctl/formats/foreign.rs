//! The one message about a file that holds no registry, with the way out.

use std::path::Path;

use hearth_records::dbm::read_index_line;

use super::entry::{mentions_uri, shown};
use super::sink::Stop;

pub(super) const FORMATS: &str = "nsctl imports JSON, the text of `pyro4-nsc list`, CSV with the columns name and uri, \
    sqlite and dbm files, and snapshots; `nsctl help import` has examples";

/// The first character of HTML and XML.
pub(super) const MARKUP: char = '<';

/// The first bytes of xlsx and ods, which are zip archives, and of xls.
const SPREADSHEETS: [&[u8]; 2] = [b"PK\x03\x04", b"\xd0\xcf\x11\xe0"];

/// Returns the message about a file that begins with these bytes, if they tell.
pub(super) fn binary(start: &[u8]) -> Option<Stop> {
    SPREADSHEETS
        .iter()
        .any(|magic| start.starts_with(magic))
        .then(|| {
            this_is(
                "a spreadsheet (xlsx, ods, xls) or an archive",
                "save the sheet as CSV in UTF-8, with the columns name and uri, and import that",
            )
        })
}

/// Returns the message about a text that begins with these lines, which are trimmed and not blank.
pub(super) fn text(head: &str) -> Stop {
    let first = head.lines().next().unwrap_or_default();
    if head.contains('\0') {
        this_is(
            "binary data, such as a compressed file, or text in UTF-32 or in UTF-16 without a byte order mark",
            &format!("unpack it, or save it as UTF-8; {FORMATS}"),
        )
    } else if first.starts_with("HEARTHSN") {
        this_is(
            "a snapshot that was converted as if it were text",
            "save it with `nsctl snapshot save FILE`; the > of PowerShell damages binary data",
        )
    } else if read_index_line(first.as_bytes()).is_some() {
        this_is(
            "the index of a dbm file",
            "import FILE.dir by its path, with FILE.dat beside it",
        )
    } else if !first.starts_with(['{', '[', '(', MARKUP]) && head.lines().any(mentions_uri) {
        Stop::fault(
            format!(
                "this has URIs, but no header with the columns name and uri; it begins with {}",
                shown(first)
            ),
            "put a header above the rows, such as name,uri,tags; a comma, a semicolon or a tab separates the columns",
        )
    } else {
        Stop::fault(
            format!(
                "the format is not recognised; it begins with {}",
                shown(first)
            ),
            FORMATS,
        )
    }
}

pub(super) fn directory(path: &Path) -> Stop {
    let has = |name| path.join(name).exists();
    if !has("FORMAT") && !has("CURRENT") {
        return this_is("a directory", "name a file in it");
    }
    this_is(
        "a RocksDB directory",
        "for the data directory of a stopped hearthd, run `hearthd dump -s rocksdb:DIR | nsctl import -`; for a running \
         one, use pyro4://HOST:PORT as the source",
    )
}

pub(super) fn ndbm() -> Stop {
    this_is(
        "an ndbm file, which only Python reads",
        "run `pyro4-ns -n localhost -p 9099 -s dbm:FILE`, where FILE is the path without .db, .pag or .dir, and import \
         pyro4://localhost:9099",
    )
}

fn this_is(what: &str, hint: &str) -> Stop {
    Stop::fault(format!("this is {what}"), hint)
}
