//! The language of the search box, which the web page and `nsctl top` share, and the entries that a search finds.
//!
//! | term | finds |
//! |---|---|
//! | `laser` | entries whose name, address or one of whose tags contains it, in any case |
//! | `optics.*` | the same, if the whole name, host, address or tag fits; `*` stands for any text |
//! | `"a b*"` | like a word, with spaces and signs as they are, and the escapes of JSON |
//! | `#a`, `#"a b"`, `#a\|b` | entries with this tag, or with one of several |
//! | `/regex/` | left to the caller, who has Python's regular expressions |
//! | `health:unhealthy` | left to the caller, who knows the health of entries; also `healthy` and `unknown` |

use icu_casemap::CaseMapper;

/// Maximum length of a search in bytes.
const LEN_MAX: usize = 16 << 10;

/// Maximum number of words, each of which has a bit in a `u32`.
const WORD_COUNT_MAX: usize = 32;

/// A search. An entry must satisfy all of its terms.
///
/// ```
/// let search = hearth_search::Search::parse("LASER daq-* #gpib")?;
/// assert!(search.matches("optics.laser", "PYRO:obj_7@daq-win10:4000", ["gpib"]));
/// assert!(!search.matches("optics.laser", "PYRO:obj_7@gpu01:4000", ["gpib"]));
/// # Ok::<(), hearth_search::SearchError>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Search {
    /// The regular expression for the name. [`Self::matches`] does not apply it.
    pub regex: Option<String>,
    /// The state that an entry must have: `healthy`, `unhealthy` or `unknown`. [`Self::matches`] does not apply it.
    pub health: Option<String>,
    /// Tags that an entry must all have.
    pub tags_all: Vec<String>,
    /// Tags of which an entry must have one, if there are any.
    pub tags_any: Vec<String>,
    /// The first word as it was typed, up to its first wildcard. Names that begin with it are shown first.
    pub lead: String,
    words: Vec<Word>,
    /// Groups of folded tags. An entry must have one tag of each group.
    tags_in_any_case: Vec<Vec<String>>,
}

/// The reason why a text is not a search.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SearchError {
    /// It has this number of bytes.
    #[error("the search is too long ({0} bytes, max={LEN_MAX})")]
    TooLong(usize),
    /// It has too many words.
    #[error("the search has more than {WORD_COUNT_MAX} words; put a phrase in double quotes")]
    TooManyWords,
    /// It has two regular expressions.
    #[error("only one /expression/ is possible")]
    TwoExpressions,
    /// It has two groups of tags.
    #[error("only one group of alternatives such as #a|b is possible")]
    TwoGroups,
    /// This quoted text has an escape that JSON does not have.
    #[error(r#"invalid escape in "{0}"; write a backslash as \\"#)]
    Escape(String),
    /// It has two states of health.
    #[error("only one health:STATE is possible")]
    TwoStates,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Word {
    /// Folded.
    text: String,
    /// The pieces between its wildcards; none if it has no wildcard.
    pieces: Vec<String>,
    /// True if it looks like a part of a URI. Other words would match the random digits of object ids.
    is_uri: bool,
}

impl Search {
    /// Reads a search as it was typed.
    ///
    /// # Errors
    /// [`SearchError`].
    pub fn parse(line: &str) -> Result<Self, SearchError> {
        if line.len() > LEN_MAX {
            return Err(SearchError::TooLong(line.len()));
        }
        let mut search = Self::default();
        let mut rest = line.trim_start();
        while !rest.is_empty() {
            rest = search.read_term(rest)?.trim_start();
        }
        Ok(search)
    }

    /// Reads the term at the start of `text`, and returns what follows it.
    fn read_term<'t>(&mut self, text: &'t str) -> Result<&'t str, SearchError> {
        let tag = text.strip_prefix('#');
        if let Some((quote, rest)) = leading_quote(tag.unwrap_or(text)) {
            let quote = unescaped(quote).ok_or_else(|| SearchError::Escape(quote.to_owned()))?;
            match tag {
                Some(_) => self.tags_all.push(quote),
                None => self.add_word(&quote, false)?,
            }
            return Ok(rest);
        }
        if let Some((regex, rest)) = leading_regex(text) {
            return match self.regex.replace(regex.to_owned()) {
                Some(_) => Err(SearchError::TwoExpressions),
                None => Ok(rest),
            };
        }
        let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        // Any other word that begins so may be a part of a name or a tag.
        if let Some(state @ ("healthy" | "unhealthy" | "unknown")) =
            folded(word).strip_prefix("health:")
        {
            return match self.health.replace(state.to_owned()) {
                Some(_) => Err(SearchError::TwoStates),
                None => Ok(rest),
            };
        }
        match word.strip_prefix('#') {
            Some(tags) => self.add_tags(tags)?,
            None => self.add_word(word, word.contains('*'))?,
        }
        Ok(rest)
    }

    fn add_word(&mut self, typed: &str, has_wildcard: bool) -> Result<(), SearchError> {
        if self.words.len() == WORD_COUNT_MAX {
            return Err(SearchError::TooManyWords);
        }
        if self.words.is_empty() {
            let end = typed.find('*').filter(|_| has_wildcard);
            typed[..end.unwrap_or(typed.len())].clone_into(&mut self.lead);
        }
        let text = folded(typed);
        let pieces = match has_wildcard {
            true => pieces(&text),
            false => Vec::new(),
        };
        self.words.push(Word {
            is_uri: text.contains('@') || text.starts_with("obj_") || text.starts_with("pyro:"),
            pieces,
            text,
        });
        Ok(())
    }

    fn add_tags(&mut self, tags: &str) -> Result<(), SearchError> {
        let tags = tags.split('|').filter(|tag| !tag.is_empty());
        let mut tags: Vec<String> = tags.map(str::to_owned).collect();
        if tags.len() < 2 {
            self.tags_all.append(&mut tags);
        } else if self.tags_any.is_empty() {
            self.tags_any = tags;
        } else {
            return Err(SearchError::TwoGroups);
        }
        Ok(())
    }

    /// Lets the tags match in any case. [`Self::tags_all`] and [`Self::tags_any`] are empty afterwards.
    pub fn ignore_case_of_tags(&mut self) {
        let groups = &mut self.tags_in_any_case;
        groups.extend(self.tags_all.drain(..).map(|tag| vec![folded(&tag)]));
        if !self.tags_any.is_empty() {
            groups.push(self.tags_any.drain(..).map(|tag| folded(&tag)).collect());
        }
    }

    /// Returns true if the public fields do not describe the search fully, so that each entry needs [`Self::matches`].
    pub fn needs_scan(&self) -> bool {
        !self.words.is_empty() || !self.tags_in_any_case.is_empty()
    }

    /// Returns true if an entry satisfies all terms but the regular expression and health. The cost for each term is linear in the
    /// length of the entry.
    pub fn matches<T>(&self, name: &str, uri: &str, tags: T) -> bool
    where
        T: IntoIterator<Item: AsRef<str>> + Copy,
    {
        let has = |wanted: &String| tags.into_iter().any(|tag| tag.as_ref() == wanted);
        let has_any = self.tags_any.is_empty() || self.tags_any.iter().any(has);
        if !has_any || !self.tags_all.iter().all(has) {
            return false;
        }
        let mut groups: Vec<&Vec<String>> = self.tags_in_any_case.iter().collect();
        let mut found = 0_u32;
        let mut note = |matches: &dyn Fn(&Word) -> bool| {
            for (index, word) in self.words.iter().enumerate() {
                if found & (1 << index) == 0 && matches(word) {
                    found |= 1 << index;
                }
            }
        };
        let mut text = String::with_capacity(name.len().max(uri.len()));
        fold(name, &mut text);
        note(&|word| word.matches(&text));
        fold(uri, &mut text);
        let (_, address) = split_uri(&text);
        let (host, _) = address.rsplit_once(':').unwrap_or((address, ""));
        note(&|word| match word.is_uri {
            true => word.matches(&text),
            false => word.matches(address) || word.fits(host),
        });
        for tag in tags {
            fold(tag.as_ref(), &mut text);
            note(&|word| word.matches(&text));
            groups.retain(|group| !group.contains(&text));
        }
        groups.is_empty() && found.count_ones() as usize == self.words.len()
    }
}

impl Word {
    fn matches(&self, text: &str) -> bool {
        text.len() >= self.text.len() && text.contains(&self.text) || self.fits(text)
    }

    /// Returns true if the word has wildcards, and describes the whole of `text`.
    fn fits(&self, text: &str) -> bool {
        let [first, between @ .., last] = self.pieces.as_slice() else {
            return false;
        };
        let inner = text.strip_prefix(first.as_str());
        let Some(inner) = inner.and_then(|rest| rest.strip_suffix(last.as_str())) else {
            return false;
        };
        let rest = between.iter().try_fold(inner, |rest, piece| {
            // Preparing the search for a piece takes time by its length.
            let rest = Some(rest).filter(|rest| rest.len() >= piece.len())?;
            Some(rest.split_once(piece.as_str())?.1)
        });
        rest.is_some()
    }
}

/// Returns the pieces between the wildcards of a word. Only the first and the last one may be empty.
fn pieces(word: &str) -> Vec<String> {
    // Nobody looks for names that begin with a dot: `.*laser.*` is written as a regular expression would be.
    let word = match word.starts_with(".*") {
        true => word.replace(".*", "*") + "*",
        false => word.to_owned(),
    };
    let last = word.matches('*').count();
    let pieces = word.split('*').enumerate();
    let pieces = pieces.filter(|&(index, piece)| !piece.is_empty() || index == 0 || index == last);
    pieces.map(|(_, piece)| piece.to_owned()).collect()
}

/// Returns the object id and the address of a `PYRO:` URI. Any other URI does not tell where its object is, and is
/// returned whole in place of the address.
pub fn split_uri(uri: &str) -> (&str, &str) {
    let direct = uri.split_at_checked(5).and_then(|(protocol, rest)| {
        // As in Pyro, the id has at least one character, which may be an `@`.
        let (at, _) = rest.match_indices('@').find(|&(at, _)| at > 0)?;
        let parts = (&rest[..at], &rest[at + 1..]);
        protocol.eq_ignore_ascii_case("pyro:").then_some(parts)
    });
    direct.unwrap_or(("", uri))
}

fn folded(text: &str) -> String {
    let mut folded = String::new();
    fold(text, &mut folded);
    folded
}

/// Replaces `folded` by a form of `text` that is the same in any case: `ß` equals `SS`, `ς` equals `σ`, and `µ` equals `μ`.
fn fold(text: &str, folded: &mut String) {
    folded.clear();
    if text.is_ascii() {
        folded.push_str(text);
        folded.make_ascii_lowercase();
        return;
    }
    for character in CaseMapper::new().fold_string(text).chars() {
        // The Turkish ı and İ count as i. The latter is folded to an i and a dot.
        match character {
            'ı' => folded.push('i'),
            '\u{307}' if folded.ends_with('i') => {}
            _ => folded.push(character),
        }
    }
}

/// Returns the quoted text at the start of `text`, without its quotes, and what follows it.
fn leading_quote(text: &str) -> Option<(&str, &str)> {
    let body = text.strip_prefix('"')?;
    let mut is_escaped = false;
    let (quote, rest) = body.split_once(|character: char| {
        let is_end = character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_end
    })?;
    is_term_end(rest).then_some((quote, rest))
}

/// Returns the regular expression at the start of `text`, and what follows it. It ends at a slash that ends a word, so
/// that a name with slashes can be searched for.
fn leading_regex(text: &str) -> Option<(&str, &str)> {
    let body = text.strip_prefix('/')?;
    body.match_indices('/').find_map(|(end, _)| {
        let (regex, rest) = (&body[..end], &body[end + 1..]);
        (!regex.is_empty() && is_term_end(rest)).then_some((regex, rest))
    })
}

fn is_term_end(rest: &str) -> bool {
    rest.is_empty() || rest.starts_with(char::is_whitespace)
}

/// Replaces the escapes of JSON. Returns `None` if one is invalid.
fn unescaped(quote: &str) -> Option<String> {
    let mut units = Vec::new();
    let mut characters = quote.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
            continue;
        }
        units.push(match characters.next()? {
            same @ ('"' | '\\' | '/') => same as u16,
            'b' => 0x08,
            't' => 0x09,
            'n' => 0x0a,
            'f' => 0x0c,
            'r' => 0x0d,
            'u' => (0..4).try_fold(0, |unit, _| {
                Some(unit << 4 | characters.next()?.to_digit(16)? as u16)
            })?,
            _ => return None,
        });
    }
    String::from_utf16(&units).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_three_states_of_health_are_no_words() {
        let search = Search::parse("Health:Unhealthy").unwrap();
        assert_eq!(search.health.as_deref(), Some("unhealthy"));
        assert!(!search.needs_scan() && search.lead.is_empty());
        for line in ["health:monitor", "\"health:healthy\"", "#health:healthy"] {
            let search = Search::parse(line).unwrap();
            assert_eq!(search.health, None);
            assert!(search.matches("a", "", ["health:healthy", "health:monitor"]));
        }
        let two = Search::parse("health:healthy health:unknown");
        assert_eq!(two, Err(SearchError::TwoStates));
    }

    const ENTRIES: [(&str, &str, &[&str]); 7] = [
        (
            "optics.Laser",
            "PYRO:obj_dac7@daq-win10:4000",
            &["GPIB", "room 2"],
        ),
        ("old.optics.lens", "PYRO:lens@gpu01.cluster:4001", &["gpib"]),
        ("optics2", "pyro:@o@[fd00::7]:4002", &[]),
        ("Straße.ΟΔΟΣ", "PYRO:o@./u:/run/lab.sock", &["µm"]),
        ("İzmir.a*b.c", "PYRONAME:target@ns:9090", &["#1"]),
        ("dac", "PYROMETA:fast,cold", &[]),
        ("a/b", "", &["😀"]),
    ];

    fn found(search: &Search) -> Vec<usize> {
        let entries = ENTRIES.iter().enumerate();
        let found = entries.filter(|(_, (name, uri, tags))| search.matches(name, uri, *tags));
        found.map(|(index, _)| index).collect()
    }

    #[test]
    fn finds_names_addresses_and_tags_in_any_case() {
        for (line, expected) in [
            ("", &[0, 1, 2, 3, 4, 5, 6][..]),
            ("LASER", &[0]),
            ("Daq-Win10", &[0]),
            (":4001", &[1]),
            ("fd00::7", &[2]),
            ("lab.sock", &[3]),
            ("target", &[4]),
            ("cold", &[5]),
            ("gpib", &[0, 1]),
            ("gpib  gpu01 ", &[1]),
            ("STRASSE.οδος", &[3]),
            ("STRAẞE.οδοσ ΜM", &[3]),
            ("izmir", &[4]),
            // Not in object ids, unless it looks like one.
            ("dac", &[5]),
            ("obj_DAC", &[0]),
            ("PYRO:lens@gpu01.cluster:4001", &[1]),
            // No match spans two fields.
            ("lasergpib", &[]),
            ("optics.*", &[0]),
            ("OPTICS*", &[0, 2]),
            ("*.optics.**", &[1]),
            ("*.cluster", &[1]),
            ("gpu*:4001", &[1]),
            ("o*s*s", &[1]),
            ("da*ac", &[]),
            (".*optics.*", &[0, 1, 2]),
            (".*las", &[0]),
            ("a*b", &[4, 6]),
            (r#""a*b""#, &[4]),
            (r#""ROOM 2""#, &[0]),
            (r##""#1""##, &[4]),
            (r#""\ud83d\ude00" "a\/b""#, &[6]),
            ("#gpib", &[1]),
            ("#gpi", &[]),
            (r#"#"room 2" #GPIB"#, &[0]),
            ("#gpib|µm #", &[1, 3]),
        ] {
            let search = Search::parse(line).expect(line);
            assert_eq!(found(&search), expected, "{line}");
        }
    }

    #[test]
    fn tags_can_match_in_any_case() {
        for (line, expected) in [
            ("#Gpib", &[0, 1][..]),
            ("#Gpib #\"ROOM 2\"", &[0]),
            ("#gpi", &[]),
            ("#x|ΜM", &[3]),
        ] {
            let mut search = Search::parse(line).expect(line);
            assert!(!search.needs_scan());
            search.ignore_case_of_tags();
            assert!(search.needs_scan());
            assert_eq!(found(&search), expected, "{line}");
        }
    }

    #[test]
    fn finds_the_expression_and_the_lead() {
        for (line, regex, lead) in [
            (r"/a b\/$/", Some(r"a b\/$"), ""),
            ("/lab/x", None, "/lab/x"),
            ("//", None, "//"),
            ("#t /p$/ La* x", Some("p$"), "La"),
            (r#""/x*/""#, None, "/x*/"),
            (r#""a  \"\u0062""#, None, "a  \"b"),
            (r#""a b"#, None, "\"a"),
            (r#""a"b"#, None, "\"a\"b"),
        ] {
            let search = Search::parse(line).expect(line);
            assert_eq!((search.regex.as_deref(), &*search.lead), (regex, lead));
        }
    }

    #[test]
    fn explains_mistakes_and_limits() {
        let words = "a ".repeat(WORD_COUNT_MAX);
        let most = Search::parse(&words).expect("valid");
        assert_eq!(found(&most), [0, 3, 4, 5, 6]);
        for (line, reason) in [
            ("/a/ /b/", "only one /expression/"),
            ("#a|b #c|d", "only one group"),
            (r#""\x""#, "invalid escape"),
            (r#""\u12""#, "invalid escape"),
            (r#""\ud83d""#, "invalid escape"),
            (&format!("{words}b"), "more than 32 words"),
            (&"a".repeat(LEN_MAX + 1), "16385 bytes, max=16384"),
        ] {
            let error = Search::parse(line).expect_err(reason).to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
