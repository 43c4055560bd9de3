//! The one message about a file that holds no registry, with the way out.

use std::path::Path;

use hearth_records::dbm::read_index_line;

use super::entry::{mentions_uri, shown};
use super::sink::Stop;

pub(super) const FORMATS: &str = "nsctl imports JSON, the text of `pyro4-nsc list`, CSV with the columns name and uri, \
    sqlite and dbm files, and snapshots; `nsctl help import` has examples";

/// The first character of HTML and XML.
pub(super) const MARKUP: char = '<';

const AS_CSV: &str =
    "save the sheet as CSV in UTF-8, with the columns name and uri, and import that";

const FROM_PYTHON: &str =
    "write JSON instead: json.dump(ns.list(return_metadata=True), file, default=list)";

/// The first bytes of a file, what it is, and the way out.
const BINARY: [(&[u8], &str, &str); 8] = [
    (
        b"PK\x03\x04",
        "a zip archive or a spreadsheet (xlsx, ods)",
        "unpack the archive; or save the sheet as CSV in UTF-8, with the columns name and uri",
    ),
    (
        b"\xd0\xcf\x11\xe0",
        "an Office document, such as an xls spreadsheet",
        AS_CSV,
    ),
    (
        b"\x1f\x8b",
        "compressed with gzip",
        "unpack it: gzip -dc FILE | nsctl import -",
    ),
    (
        b"\xfd7zXZ\0",
        "compressed with xz",
        "unpack it: xz -dc FILE | nsctl import -",
    ),
    (
        b"\x28\xb5\x2f\xfd",
        "compressed with zstd",
        "unpack it: zstd -dc FILE | nsctl import -",
    ),
    (
        b"BZh9",
        "compressed with bzip2",
        "unpack it: bzip2 -dc FILE | nsctl import -",
    ),
    (b"\x80", "a pickle, or other binary data", FROM_PYTHON),
    (b"%PDF-", "a PDF document", FORMATS),
];

/// Returns the message about a file that begins with these bytes, if they tell.
pub(super) fn binary(start: &[u8]) -> Option<Stop> {
    let (_, what, hint) = BINARY.iter().find(|(magic, ..)| start.starts_with(magic))?;
    Some(this_is(what, hint))
}

/// Returns the message about a text that begins with these lines, which are trimmed and not blank.
pub(super) fn text(head: &str) -> Stop {
    let first = head.lines().next().unwrap_or_default();
    let in_brackets = first.trim_start_matches(['{', '[', '(', ' ']);
    let is_setting = |line: &str| {
        line.split_once('=')
            .is_some_and(|(key, _)| !key.trim().contains([' ', ',', ';']))
    };
    if head.contains('\0') {
        this_is("binary data of an unknown kind", FORMATS)
    } else if first.starts_with("HEARTHSN") {
        this_is(
            "a snapshot that was converted as if it were text",
            "save it with `nsctl snapshot save FILE`; the > of PowerShell damages binary data",
        )
    } else if head.contains("-----BEGIN ") {
        this_is("a PEM file, with a certificate or a key", FORMATS)
    } else if first.starts_with(MARKUP) {
        this_is(
            "HTML or XML",
            "for the names of a Hearth server, use `nsctl export`; save a spreadsheet as CSV",
        )
    } else if read_index_line(first.as_bytes()).is_some() {
        this_is(
            "the index of a dbm file",
            "import FILE.dir by its path, with FILE.dat beside it",
        )
    } else if in_brackets != first
        && (in_brackets.starts_with('\'') || in_brackets.starts_with("u'"))
    {
        this_is(
            "a value as Python prints it, which is not JSON",
            FROM_PYTHON,
        )
    } else if first.split_whitespace().eq(["NAME", "URI", "METADATA"]) {
        this_is(
            "the table of `nsctl -o table list`, which does not keep all names exactly",
            "use `nsctl export`",
        )
    } else if is_setting(first) || first.starts_with('[') && head.lines().take(3).any(is_setting) {
        this_is("a settings file (TOML or INI)", FORMATS)
    } else if head.lines().any(mentions_uri) {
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
