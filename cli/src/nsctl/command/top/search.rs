//! The syntax of the search box: plain words, `/regular expression/`, `#tag` and `#one|other`, with spaces between. The
//! web page has the same. Quotes enclose what has spaces or signs: `#"a b"`, `"#1"`, with the escapes of JSON.

use hearth_cli::NameQuery;

/// What the search box asks for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Search {
    /// The plain words: names that begin with this text come first, then those that contain it elsewhere.
    text: String,
    /// Everything else.
    conditions: NameQuery,
    /// What is wrong with the search.
    pub(super) fault: Option<String>,
}

impl Search {
    /// Reads a search as it was typed. The server judges the regular expression.
    pub(super) fn parse(line: &str) -> Self {
        let mut search = Self::default();
        let read = search.read(line);
        search.fault = read.err();
        search
    }

    fn read(&mut self, line: &str) -> Result<(), String> {
        let mut words: Vec<String> = Vec::new();
        let mut rest = line.trim_start();
        while !rest.is_empty() {
            let tag = rest.strip_prefix('#');
            if let Some((quote, after)) = leading_quote(tag.unwrap_or(rest)) {
                let text = serde_json::from_str(quote);
                let text: String = text.map_err(|error| format!("{quote}: {error}"))?;
                match tag {
                    Some(_) => self.conditions.tags_all.push(text),
                    None => words.push(text),
                }
                rest = after;
            } else if let Some((regex, after)) = leading_regex(rest) {
                if self.conditions.regex.replace(regex.to_owned()).is_some() {
                    return Err("only one /expression/ is possible".to_owned());
                }
                rest = after;
            } else {
                let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
                let (word, after) = rest.split_at(end);
                match word.strip_prefix('#') {
                    Some(tags) => self.add_tags(tags)?,
                    None => words.push(word.to_owned()),
                }
                rest = after;
            }
            rest = rest.trim_start();
        }
        self.text = words.join(" ");
        Ok(())
    }

    fn add_tags(&mut self, tags: &str) -> Result<(), String> {
        let tags = tags.split('|').filter(|tag| !tag.is_empty());
        let mut tags: Vec<String> = tags.map(str::to_owned).collect();
        if tags.len() < 2 {
            self.conditions.tags_all.append(&mut tags);
        } else if self.conditions.tags_any.is_empty() {
            self.conditions.tags_any = tags;
        } else {
            return Err("only one group of alternatives such as #a|b is possible".to_owned());
        }
        Ok(())
    }

    /// Returns the queries whose results, in this order and without repetitions, are the answer. The last one selects
    /// them all.
    pub(super) fn queries(&self) -> Vec<NameQuery> {
        if self.text.is_empty() {
            return vec![self.conditions.clone()];
        }
        let first = NameQuery {
            prefix: self.text.clone(),
            ..self.conditions.clone()
        };
        let all = NameQuery {
            contains: self.text.clone(),
            ..self.conditions.clone()
        };
        vec![first, all]
    }
}

/// Returns the quoted text at the start of `text`, with its quotes, and what comes after it.
fn leading_quote(text: &str) -> Option<(&str, &str)> {
    let body = text.strip_prefix('"')?;
    let mut is_escaped = false;
    let end = body.find(|character: char| {
        let is_end = character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_end
    })?;
    let (quote, after) = text.split_at_checked(end + 2)?;
    is_part_end(after).then_some((quote, after))
}

/// Returns true if a part of the search ends before `text`.
fn is_part_end(text: &str) -> bool {
    text.is_empty() || text.starts_with(char::is_whitespace)
}

/// Returns the regular expression at the start of `text`, and what comes after it. It ends at a slash that ends a word,
/// so that a name with slashes can be searched for.
fn leading_regex(text: &str) -> Option<(&str, &str)> {
    let body = text.strip_prefix('/')?;
    body.match_indices('/').find_map(|(end, _)| {
        let (regex, after) = (body.get(..end)?, body.get(end + 1..)?);
        let is_end = !regex.is_empty() && is_part_end(after);
        is_end.then_some((regex, after))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> (String, Option<String>, String, String) {
        let search = Search::parse(line);
        assert_eq!(search.fault, None, "{line}");
        let Search {
            text, conditions, ..
        } = search;
        (
            text,
            conditions.regex,
            conditions.tags_all.join(","),
            conditions.tags_any.join(","),
        )
    }

    #[test]
    fn each_part_has_its_meaning() {
        for (line, text, regex, all, any) in [
            ("", "", None, "", ""),
            ("  lab.lamp ", "lab.lamp", None, "", ""),
            ("two  words", "two words", None, "", ""),
            (r"/a b\/$/", "", Some(r"a b\/$"), "", ""),
            ("/lab/x", "/lab/x", None, "", ""),
            ("//", "//", None, "", ""),
            ("#a #b", "", None, "a,b", ""),
            ("#a|b x", "x", None, "", "a,b"),
            ("#", "", None, "", ""),
            ("la /p$/ #t", "la", Some("p$"), "t", ""),
            (r##""#1" #"a b" "/x/""##, "#1 /x/", None, "a b", ""),
            (r#""a  \"\u0062""#, "a  \"b", None, "", ""),
            (r#""a b"#, "\"a b", None, "", ""),
            (r#""a"b"#, "\"a\"b", None, "", ""),
        ] {
            let expected = (
                text.to_owned(),
                regex.map(str::to_owned),
                all.to_owned(),
                any.to_owned(),
            );
            assert_eq!(parsed(line), expected, "{line}");
        }
    }

    #[test]
    fn what_the_server_cannot_do_is_explained() {
        for (line, reason) in [
            ("/a/ /b/", "only one /expression/"),
            ("#a|b #c|d", "only one group"),
            (r#""\x""#, "invalid escape"),
        ] {
            let fault = Search::parse(line).fault.expect(line);
            assert!(fault.contains(reason), "{fault}");
        }
    }

    #[test]
    fn names_with_the_prefix_come_first() {
        let queries = Search::parse("la #t").queries();
        let [first, all] = queries.as_slice() else {
            panic!("two queries: {queries:?}");
        };
        assert_eq!((&*first.prefix, &*first.contains), ("la", ""));
        assert_eq!((&*all.prefix, &*all.contains), ("", "la"));
        assert_eq!(first.tags_all, ["t"]);
        assert_eq!(all.tags_all, ["t"]);
        assert_eq!(Search::default().queries(), [NameQuery::default()]);
    }
}
