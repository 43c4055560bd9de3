//! Opens a file or a stream of any format that holds a registry.

use std::fs::File;
use std::io::{self, BufReader, Cursor, Read};
use std::path::Path;

use hearth_records::dbm::{Format, with_extension};
use tempfile::NamedTempFile;

use super::recognise::{TextFormat, text_format};
use super::sink::{Sink, Stop};
use super::spool::{Spool, no_room};
use super::sqlite::{Names, Tables};
use super::{csv, dbm, document, foreign, lines, listing, snapshot};

/// Number of bytes that tell the binary formats apart.
const START_LEN: u64 = 16;

type Input = Box<dyn Read + Send>;

/// An open file whose format is known. Binary ones have been copied, so that their server is free to change them.
pub(crate) struct NamesFile(Content);

enum Content {
    Text(TextFormat, Input),
    Sqlite(Names),
    Dbm(Spool),
    /// The entries, and warnings.
    Snapshot(Spool, Vec<String>),
}

impl NamesFile {
    /// Opens a file of any format.
    pub(crate) fn open(path: &Path) -> Result<Self, Stop> {
        if path.is_dir() {
            return Err(foreign::directory(path));
        }
        if !path.exists() {
            return Self::open_dbm(path);
        }
        if let Some(base) = dbm::dumb_base(path) {
            return dbm::load_dumb(&base).map(Content::Dbm).map(Self);
        }
        let ending = path.extension().and_then(|ending| ending.to_str());
        let is_ndbm = ["pag", "dir"]
            .iter()
            .all(|ending| path.with_extension(ending).exists());
        if is_ndbm && matches!(ending, Some("pag" | "dir")) {
            return Err(foreign::ndbm());
        }
        Self::from_input(Box::new(File::open(path)?), path.is_file().then_some(path))
    }

    /// Opens the file of `sql:FILE`.
    pub(crate) fn open_sqlite(path: &Path) -> Result<Self, Stop> {
        let mut file = File::open(path)?;
        let start = start_of(&mut file)?;
        if Format::of_start(&start) != Format::Sqlite {
            return Err(Stop::fault(
                "this is not a sqlite file",
                "without sql:, its format is recognised",
            ));
        }
        Self::from_input(
            Box::new(Cursor::new(start).chain(file)),
            path.is_file().then_some(path),
        )
    }

    /// Opens the files of `dbm:FILE`.
    pub(crate) fn open_dbm(path: &Path) -> Result<Self, Stop> {
        let base = dbm::dumb_base(path).unwrap_or_else(|| path.to_owned());
        let has = |ending| with_extension(&base, ending).exists();
        match Format::of(&base).map_err(|(_, error)| error)? {
            Format::Dumb => dbm::load_dumb(&base).map(Content::Dbm).map(Self),
            Format::Ndbm => Err(foreign::ndbm()),
            Format::Missing if has("dat") || has("dir") => Err(Stop::fault(
                "this dbm file has lost one of its two parts, FILE.dat and FILE.dir",
                "put it back; FILE.bak is an earlier version of FILE.dir",
            )),
            _ => Self::from_input(Box::new(File::open(path)?), path.is_file().then_some(path)),
        }
    }

    /// Opens a stream. `path` is the regular file that it comes from, if there is one.
    pub(crate) fn from_input(mut input: Input, path: Option<&Path>) -> Result<Self, Stop> {
        let start = start_of(&mut input)?;
        let mut input = Cursor::new(start.clone()).chain(input);
        let content = match Format::of_start(&start) {
            Format::Sqlite => match as_file(&mut input, path, Tables::open)? {
                Tables::Names(names) => Content::Sqlite(names),
                Tables::Dict(copy) => Content::Dbm(dbm::load_dict(&copy)?),
            },
            Format::Gnu => Content::Dbm(as_file(&mut input, path, dbm::load_gnu)?),
            Format::Ndbm => return Err(foreign::ndbm()),
            _ if snapshot::is_start(&start) => {
                let (spool, warnings) = snapshot::load(BufReader::new(input))?;
                Content::Snapshot(spool, warnings)
            }
            _ => {
                foreign::binary(&start).map_or(Ok(()), Err)?;
                let mut recording = Recording {
                    input,
                    bytes: Vec::new(),
                };
                let format = text_format(BufReader::new(&mut recording))?;
                Content::Text(
                    format,
                    Box::new(Cursor::new(recording.bytes).chain(recording.input)),
                )
            }
        };
        Ok(Self(content))
    }

    /// The number of entries, if it is known before they are read.
    pub(crate) fn count(&self) -> Option<u64> {
        match &self.0 {
            Content::Text(..) => None,
            Content::Sqlite(names) => Some(names.count),
            Content::Dbm(spool) | Content::Snapshot(spool, _) => Some(spool.count()),
        }
    }

    /// Returns true if the format can have several tags in one string.
    pub(crate) fn has_cells(&self) -> bool {
        matches!(self.0, Content::Text(format, _) if format != TextFormat::Listing)
    }

    /// Returns true if the entries come in the order of their first registration, which is worth keeping.
    pub(crate) fn is_ordered(&self) -> bool {
        matches!(self.0, Content::Snapshot(..))
    }

    pub(crate) fn read(self, sink: &mut Sink<'_>) -> Result<(), Stop> {
        match self.0 {
            Content::Text(format, input) => read_text(format, BufReader::new(input), sink),
            Content::Sqlite(names) => names.read(sink),
            Content::Dbm(spool) => spool.read(sink),
            Content::Snapshot(spool, warnings) => {
                warnings.into_iter().for_each(|warning| sink.warn(warning));
                spool.read(sink)
            }
        }?;
        if sink.is_empty {
            sink.warn("the source is empty: it has no names; if it should, check the command that wrote it".into());
        }
        Ok(())
    }
}

fn read_text(format: TextFormat, input: BufReader<Input>, sink: &mut Sink<'_>) -> Result<(), Stop> {
    match format {
        TextFormat::Lines => lines::read(input, sink),
        TextFormat::Listing => listing::read(input, sink),
        TextFormat::Csv { delimiter } => csv::read(input, delimiter, sink),
        TextFormat::Document {
            first_line,
            has_title,
        } => {
            let read = document::read(input, first_line, sink);
            if has_title && !sink.is_empty {
                sink.warn(format!(
                    "the text before line {first_line} is not JSON, and is ignored"
                ));
            }
            read
        }
    }
}

fn start_of(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    input.take(START_LEN).read_to_end(&mut start)?;
    Ok(start)
}

/// Calls a reader that needs a regular file, with a temporary one for a stream.
fn as_file<T>(
    input: &mut impl Read,
    path: Option<&Path>,
    read: fn(&Path) -> Result<T, Stop>,
) -> Result<T, Stop> {
    if let Some(path) = path {
        return read(path);
    }
    let mut file = NamedTempFile::new().map_err(no_room)?;
    io::copy(input, &mut file).map_err(no_room)?;
    read(file.path())
}

/// An input that keeps what was read of it, so that it can be read again.
struct Recording<R> {
    input: R,
    bytes: Vec<u8>,
}

impl<R: Read> Read for Recording<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.input.read(out)?;
        self.bytes.extend_from_slice(&out[..len]);
        Ok(len)
    }
}
