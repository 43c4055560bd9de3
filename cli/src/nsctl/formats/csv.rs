//! CSV with a header, as spreadsheets and people write it.
//!
//! The header is the first row with columns for name and URI. White space around a cell counts only inside quotes.

use std::io::BufRead;

use csv_core::{ReadFieldResult, ReaderBuilder, Terminator};
use hearth_text::{DecodeError, Lines};

use super::entry::{
    TEXT_LEN_MAX, Unreadable, is_remark, is_uri_like, mentions_uri, shown, without_line,
};
use super::record::{self, Field, Item, Role};
use super::sheet;
use super::sink::{Sink, Stop};
use super::tags::PLACEHOLDERS;

const DELIMITERS: [u8; 3] = *b",;\t";

/// Maximum number of cells in a row; a sheet of Excel has no more.
const CELL_COUNT_MAX: usize = 16_384;

/// Returns the delimiter that Excel's line `sep=;` declares.
pub(super) fn declared_delimiter(line: &str) -> Option<u8> {
    match line.trim_matches(['"', ' ']).as_bytes() {
        [start @ .., delimiter] if start.eq_ignore_ascii_case(b"sep=") => Some(*delimiter),
        _ => None,
    }
}

/// Returns the delimiter with which a line is a header.
pub(super) fn delimiter_of_header(line: &str, declared: Option<u8>) -> Option<u8> {
    let may_be_header = line.to_ascii_lowercase().contains("uri");
    let mut delimiters = declared.into_iter().chain(DELIMITERS);
    delimiters.find(|&delimiter| may_be_header && is_header(line, &mut Splitter::new(delimiter)))
}

fn is_header(line: &str, splitter: &mut Splitter) -> bool {
    splitter.push(line);
    splitter.take().is_header()
}

pub(super) fn read(input: impl BufRead, delimiter: u8, sink: &mut Sink<'_>) -> Result<(), Stop> {
    let mut splitter = Splitter::new(delimiter);
    let mut header: Option<Header> = None;
    // The first line of a row that is not complete, and its length so far.
    let mut open: Option<(u64, usize)> = None;
    let mut lines = Lines::new(input, TEXT_LEN_MAX)?;
    while let Some(line) = lines.next() {
        let hearth_text::Line { number, text } = line?;
        let (text, damage) = match text {
            Ok(text) => (text, None),
            Err(error @ DecodeError::LineTooLong { .. }) => {
                return Err(Stop::fault(
                    error.to_string(),
                    "no row is that long; correct the file there",
                ));
            }
            Err(error) => (lines.damaged(), Some(without_line(error, number))),
        };
        if open.is_none() {
            let is_skipped = match header {
                Some(_) => {
                    text.trim().is_empty()
                        || is_remark(&text) && !text.to_ascii_uppercase().contains("PYRO")
                }
                // A title may have a quote that is not closed, so each line is judged by itself.
                None => !is_header(&text, &mut splitter),
            };
            if is_skipped {
                if header.is_none() && mentions_uri(&text) {
                    sink.put(Err(Unreadable::at(number, "this row is above the header")))?;
                }
                continue;
            }
        }
        let (first, len) = open.take().unwrap_or((number, 0));
        splitter.row.damage = splitter.row.damage.take().or(damage);
        if !splitter.push(&text) {
            open = Some((first, len + text.len() + 1));
            if len > TEXT_LEN_MAX {
                break;
            }
            continue;
        }
        let row = splitter.take();
        match &header {
            // Files that were joined have a header each.
            Some(header) if !row.is_header() => header.row(row, first, sink)?,
            _ => header = Some(Header::new(row)),
        }
    }
    match (open, header) {
        (Some((line, _)), _) => Err(Stop::fault(
            format!(
                "the quote on line {line} is not closed, before the end or within {TEXT_LEN_MAX} bytes"
            ),
            "close it, and write a quote inside a cell twice (\"\")",
        )),
        (None, None) => Err(Stop::fault(
            "the header cannot be read",
            "save the file as CSV in UTF-8",
        )),
        (None, Some(_)) => Ok(()),
    }
}

/// The titles of the columns.
struct Header(Vec<String>);

impl Header {
    fn new(row: Row) -> Self {
        let mut titles = vec![String::new(); row.count.min(CELL_COUNT_MAX)];
        for (index, cell) in row.cells {
            titles[index] = cell.text;
        }
        Self(titles)
    }

    fn row(&self, row: Row, line: u64, sink: &mut Sink<'_>) -> Result<(), Stop> {
        let refuse = |sink: &mut Sink<'_>, reason| sink.put(Err(Unreadable::at(line, reason)));
        if let Some(reason) = row.damage {
            return refuse(sink, reason);
        }
        if row.cells.is_empty() {
            return Ok(());
        }
        let mut fields = Vec::with_capacity(row.cells.len());
        for (index, cell) in row.cells {
            let Some(title) = self.0.get(index) else {
                let reason = format!(
                    "{} is in column {}, and the header has {}; put a cell that contains the delimiter in quotes",
                    shown(&cell.text),
                    index + 1,
                    self.0.len()
                );
                return refuse(sink, reason);
            };
            if title.is_empty() {
                sink.warn_once(
                    line,
                    &format!("column {} is ignored: it has no title", index + 1),
                );
                continue;
            }
            let mut text = cell.text;
            if let Some(exact) = sheet::unmarked(&text).filter(|_| Role::of(title) != Role::Tags) {
                fields.push((title, Item::Text(exact)));
                continue;
            }
            match Role::of(title) {
                Role::Name => {
                    sink.check_name(line, &text);
                    if text.trim() != text {
                        sink.warn_once(line, "spaces inside the quotes are part of a name; delete them in the file to leave them out");
                    }
                    if cell.is_trimmed {
                        sink.warn_once(
                            line,
                            "spaces around a name are removed; put the name in quotes to keep them",
                        );
                    }
                }
                Role::Uri if cell.is_quoted => text = text.trim().to_owned(),
                Role::Tags
                    if PLACEHOLDERS
                        .iter()
                        .any(|word| word.eq_ignore_ascii_case(&text)) =>
                {
                    sink.warn_once(
                        line,
                        &format!(
                            "{} is imported as a tag; an empty cell means no tags",
                            shown(&text)
                        ),
                    );
                }
                _ => {}
            }
            fields.push((title, Item::Text(text)));
        }
        let entry = record::entry(fields, Field::Column, line, sink);
        sink.put(entry.map_err(|reason| Unreadable::at(line, reason)))
    }
}

#[derive(Default)]
struct Cell {
    text: String,
    is_quoted: bool,
    /// True if there was white space around its text.
    is_trimmed: bool,
}

#[derive(Default)]
struct Row {
    /// The cells that are not blank, with their columns from 0.
    cells: Vec<(usize, Cell)>,
    /// The number of all cells.
    count: usize,
    /// The reason why the cells are not exact.
    damage: Option<String>,
}

impl Row {
    fn is_header(&self) -> bool {
        let texts = || self.cells.iter().map(|(_, cell)| cell.text.as_str());
        let has = |role| texts().any(|text| Role::of(text) == role);
        !texts().any(|text| is_uri_like(text.trim_start_matches('\'')))
            && has(Role::Name)
            && has(Role::Uri)
    }
}

/// Divides lines into cells.
struct Splitter {
    parser: csv_core::Reader,
    delimiter: u8,
    row: Row,
    /// A quoted cell that continues on the next line.
    open: Option<Cell>,
}

impl Splitter {
    fn new(delimiter: u8) -> Self {
        let mut builder = ReaderBuilder::new();
        builder
            .delimiter(delimiter)
            .terminator(Terminator::Any(b'\n'));
        Self {
            parser: builder.build(),
            delimiter,
            row: Row::default(),
            open: None,
        }
    }

    /// Adds a line. Returns true if it completes the row.
    fn push(&mut self, line: &str) -> bool {
        let line = format!("{line}\n");
        let mut rest = line.as_bytes();
        let mut out = vec![0; rest.len() + 1];
        while !rest.is_empty() {
            let mut cell = self.open.take().unwrap_or_else(|| {
                // The parser takes a quote after a space as text.
                let is_space = |byte: &&u8| b" \t".contains(byte) && **byte != self.delimiter;
                let space_count = rest.iter().take_while(is_space).count();
                rest = &rest[space_count..];
                Cell {
                    text: String::new(),
                    is_quoted: rest.starts_with(b"\""),
                    is_trimmed: space_count > 0,
                }
            });
            let (result, read_len, out_len) = self.parser.read_field(rest, &mut out);
            let (raw, after) = rest.split_at(read_len);
            rest = after;
            cell.text += &String::from_utf8_lossy(&out[..out_len]);
            match result {
                ReadFieldResult::Field { .. } => self.end_cell(cell, &raw[..read_len - 1]),
                _ if cell.is_quoted => self.open = Some(cell),
                // The line is blank.
                _ => {}
            }
        }
        self.open.is_none()
    }

    /// Adds a cell to the row. `raw` is its part of the last line.
    fn end_cell(&mut self, mut cell: Cell, raw: &[u8]) {
        if cell.is_quoted {
            let quoted = raw.trim_ascii_end();
            if !quoted.ends_with(b"\"") {
                let reason = format!("text follows the closing quote in {}", shown(&cell.text));
                self.row.damage.get_or_insert(reason);
            }
            cell.text
                .truncate(cell.text.len().saturating_sub(raw.len() - quoted.len()));
            cell.is_trimmed = false;
        } else if cell.text.trim() != cell.text {
            cell.text = cell.text.trim().to_owned();
            cell.is_trimmed = true;
        }
        if self.row.count >= CELL_COUNT_MAX {
            self.row
                .damage
                .get_or_insert_with(|| format!("more than {CELL_COUNT_MAX} columns"));
        } else if !cell.text.trim().is_empty() {
            self.row.cells.push((self.row.count, cell));
        }
        self.row.count += 1;
    }

    /// Returns the row so far, and begins the next one.
    fn take(&mut self) -> Row {
        if self.open.take().is_some() {
            self.parser.reset();
        }
        std::mem::take(&mut self.row)
    }
}
