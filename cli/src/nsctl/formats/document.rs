//! JSON documents, one or several in a row: arrays of entries, `ns.list()`, pages of `/api/v1/names`, single records.
//!
//! Entries are passed on as they arrive, so a document may have any length.

use std::io::BufRead;

use hearth_text::Utf8Stream;

use super::entry::{Entry, TEXT_LEN_MAX, Unreadable, shown};
use super::json;
use super::record::Item;
use super::scanner::Scanner;
use super::sink::{Sink, Stop};

/// Number of members of an object by which `ns.list()` is told from a record, and of invalid entries after which a
/// document without a valid one is given up.
const UNDECIDED_COUNT_MAX: usize = 1000;

/// The keys of a page that say nothing about its entries.
const PAGE_KEYS: [&str; 4] = ["revision", "run", "total_is_exact", "registered"];

/// Reads the documents that begin on `first_line`.
pub(super) fn read(input: impl BufRead, first_line: u64, sink: &mut Sink<'_>) -> Result<(), Stop> {
    let mut input = Utf8Stream::new(input)?;
    for _ in 1..first_line {
        input.skip_until(b'\n')?;
    }
    let mut reader = Reader {
        scanner: Scanner::new(input, first_line),
        sink,
        held: Some(Vec::new()),
        count: 0,
        next: None,
        total: 0,
    };
    while reader.scanner.peek()?.is_some() {
        if reader.scanner.eat(b'[')? {
            reader.array()?;
        } else if reader.scanner.eat(b'{')? {
            reader.object()?;
        } else if !reader.scanner.eat_remark()? {
            return Err(reader.scanner.expected("'[', '{' or the end"));
        }
    }
    reader.finish()
}

struct Reader<'a, 'b, R> {
    scanner: Scanner<R>,
    sink: &'a mut Sink<'b>,
    /// The invalid entries, until there is a valid one. JSON about something else gets one message.
    held: Option<Vec<Unreadable>>,
    /// The number of entries so far.
    count: u64,
    /// `next` and `total` of the last page.
    next: Option<String>,
    total: u64,
}

/// The members of an object that may be a record, `ns.list()` or a page.
#[derive(Default)]
struct Undecided {
    members: Vec<(String, Item)>,
    /// The line of each member.
    lines: Vec<u64>,
    invalid: Vec<(u64, String)>,
}

impl<R: BufRead> Reader<'_, '_, R> {
    /// Reads the entries after `[`.
    fn array(&mut self) -> Result<(), Stop> {
        while !self.scanner.eat(b']')? {
            let line = self.scanner.line;
            let item = self.scanner.value(b"")?;
            let entry = item.and_then(|item| json::entry(item, line, self.sink));
            self.put(line, entry)?;
            self.scanner.separator(b']')?;
        }
        Ok(())
    }

    /// Reads the members after `{`.
    fn object(&mut self) -> Result<(), Stop> {
        let (first_line, start) = (self.scanner.line, self.scanner.values_len);
        let mut undecided = Undecided::default();
        let (mut is_list, mut is_page) = (false, false);
        let mut entries_len = 0;
        while !self.scanner.eat(b'}')? {
            let line = self.scanner.line;
            let key = self.key()?;
            // In `ns.list()`, the array of a name that is `names` begins with a URI.
            let is_array = !is_list && key.as_deref() == Ok("names") && self.scanner.eat(b'[')?;
            if is_array && matches!(self.scanner.peek()?, Some(b'{' | b']')) {
                let before = self.scanner.values_len;
                self.array()?;
                entries_len += self.scanner.values_len - before;
                is_page = true;
            } else {
                match (key, self.scanner.value(if is_array { b"[" } else { b"" })?) {
                    (Ok(key), Ok(item)) => {
                        undecided.members.push((key, item));
                        undecided.lines.push(line);
                    }
                    (Err(reason), _) | (_, Err(reason)) => undecided.invalid.push((line, reason)),
                }
            }
            self.scanner.separator(b'}')?;
            if is_list
                || undecided.members.len() + undecided.invalid.len() >= UNDECIDED_COUNT_MAX
                || self.scanner.values_len - start - entries_len > TEXT_LEN_MAX as u64
            {
                is_list = true;
                self.list(std::mem::take(&mut undecided))?;
            }
        }
        if is_page {
            self.page(undecided)
        } else if is_list || json::is_list(&undecided.members) {
            self.list(undecided)
        } else if let Some((line, reason)) = undecided.invalid.into_iter().next() {
            self.put(line, Err(reason))
        } else {
            let entry = json::entry(Item::Object(undecided.members), first_line, self.sink);
            self.put(first_line, entry)
        }
    }

    /// Reads a key and its colon.
    fn key(&mut self) -> Result<Result<String, String>, Stop> {
        if self.scanner.peek()? != Some(b'"') {
            return Err(self.scanner.expected("a key in double quotes"));
        }
        let key = self.scanner.value(b"")?;
        if !self.scanner.eat(b':')? {
            return Err(self.scanner.expected("':'"));
        }
        Ok(key.map(|key| match key {
            Item::Text(key) => key,
            other => other.described(),
        }))
    }

    /// Takes members as those of `ns.list()`.
    fn list(&mut self, undecided: Undecided) -> Result<(), Stop> {
        if self.held.is_some() && !json::is_list(&undecided.members) {
            return Err(foreign("its values are not Pyro URIs"));
        }
        for ((name, item), line) in undecided.members.into_iter().zip(undecided.lines) {
            let about = shown(&name);
            let entry = json::member(name, item, line, self.sink);
            self.put(line, entry.map_err(|reason| format!("{about}: {reason}")))?;
        }
        let mut invalid = undecided.invalid.into_iter();
        invalid.try_for_each(|(line, reason)| self.put(line, Err(reason)))
    }

    /// Takes the members beside `names`.
    fn page(&mut self, undecided: Undecided) -> Result<(), Stop> {
        self.next = None;
        for (line, reason) in undecided.invalid {
            self.put(line, Err(reason))?;
        }
        for ((key, item), line) in undecided.members.into_iter().zip(undecided.lines) {
            match (key.as_str(), item) {
                ("next", Item::Null) => {}
                ("next", next) => self.next = Some(next.described()),
                ("total", Item::Scalar(total)) => self.total = total.parse().unwrap_or_default(),
                (key, _) if PAGE_KEYS.contains(&key) || self.sink.is_empty => {}
                (key, _) => {
                    let warning = format!("the key {} beside 'names' is ignored", shown(key));
                    self.sink.warn_once(line, &warning);
                }
            }
        }
        Ok(())
    }

    fn put(&mut self, line: u64, entry: Result<Entry, String>) -> Result<(), Stop> {
        self.count += 1;
        let entry = entry.map_err(|reason| Unreadable {
            place: format!("line {line}, entry {}", self.count),
            reason,
        });
        match (&mut self.held, entry) {
            (Some(held), Err(unreadable)) if held.len() < UNDECIDED_COUNT_MAX => {
                held.push(unreadable);
                Ok(())
            }
            (Some(_), Err(_)) => self.check_held(),
            (held, entry) => {
                let held = held.take().into_iter().flatten().map(Err);
                held.chain([entry])
                    .try_for_each(|entry| self.sink.put(entry))
            }
        }
    }

    fn check_held(&self) -> Result<(), Stop> {
        match self.held.iter().flatten().next() {
            Some(Unreadable { place, reason }) => Err(foreign(&format!("{place}: {reason}"))),
            None => Ok(()),
        }
    }

    fn finish(self) -> Result<(), Stop> {
        self.check_held()?;
        if let Some(next) = self.next {
            return Err(Stop::fault(
                format!("this is one page of /api/v1/names, and more names follow after {next}"),
                "import the other pages too (after=...), or use `nsctl export`, which writes all names",
            ));
        }
        if self.total > self.count {
            let (count, total) = (self.count, self.total);
            self.sink.warn(format!(
                "this has {count} of {total} names; the others are on earlier pages"
            ));
        }
        Ok(())
    }
}

fn foreign(reason: &str) -> Stop {
    Stop::fault(
        format!("this JSON has no entry that can be imported: {reason}"),
        "expected records such as {\"name\": \"a\", \"uri\": \"PYRO:obj@host:4000\"}, one on each line or in an array, \
         or the JSON of ns.list()",
    )
}
