//! The format of the access file, with the line of each mistake.

use std::fmt;
use std::net::IpAddr;
use std::ops::Range;

use ipnet::IpNet;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::mistakes::doubt_about;
use super::{Access, Grant, Rule, Via, Who};

/// Maximum length of an access file in bytes. The rules are searched for each call.
pub const FILE_LEN_MAX: usize = 64 << 10;

/// A mistake in an access file, or a warning about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    /// The line, from 1.
    pub line: usize,
    /// The reason, for operators.
    pub reason: String,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.reason)
    }
}

/// Reads all rules.
///
/// # Errors
/// All mistakes, in the order of their lines.
pub(super) fn parse(text: &str) -> Result<Access, Vec<Mistake>> {
    let mut reader = Reader {
        text,
        mistakes: Vec::new(),
    };
    if text.len() > FILE_LEN_MAX {
        reader.mistake(
            0..0,
            format!("the file has {} bytes, limit {FILE_LEN_MAX}", text.len()),
        );
        return Err(reader.mistakes);
    }
    let rules = match DeTable::parse(text) {
        Ok(table) => reader.rules(table.get_ref()),
        Err(error) => {
            let reason = error.message().to_owned() + &crate::spaces::advice(text, &error);
            reader.mistake(error.span().unwrap_or_default(), reason);
            Vec::new()
        }
    };
    // A rule that was read only in part would seem to be void.
    if reader.mistakes.is_empty() {
        let access = Access::new(rules);
        reader.mistakes = access.void_rules();
        if reader.mistakes.is_empty() {
            return Ok(access);
        }
    }
    reader.mistakes.sort_by_key(|mistake| mistake.line);
    Err(reader.mistakes)
}

struct Reader<'t> {
    text: &'t str,
    mistakes: Vec<Mistake>,
}

impl Reader<'_> {
    fn rules(&mut self, table: &DeTable<'_>) -> Vec<Rule> {
        let mut rules = Vec::new();
        for (key, value) in table {
            match (key.get_ref().as_ref(), value.get_ref()) {
                ("rule", DeValue::Array(items)) => {
                    for item in items {
                        match item.get_ref() {
                            DeValue::Table(table) => rules.push(self.rule(item.span(), table)),
                            _ => self.mistake(item.span(), "a rule is a table: [[rule]]"),
                        }
                    }
                }
                ("rule", _) => self.mistake(value.span(), "expected [[rule]], with two brackets"),
                (other, _) => {
                    self.mistake(
                        key.span(),
                        format!("unknown key '{other}'; a file has [[rule]] only"),
                    );
                }
            }
        }
        if rules.is_empty() && self.mistakes.is_empty() {
            self.mistake(0..0, "there is no [[rule]], so nobody could do anything");
        }
        rules
    }

    fn rule(&mut self, span: Range<usize>, table: &DeTable<'_>) -> Rule {
        let mut rule = Rule {
            line: self.line(&span),
            who: Vec::new(),
            may: Vec::new(),
            may_not: Vec::new(),
            is_without_key: false,
            via: None,
        };
        for (key, value) in table {
            match key.get_ref().as_ref() {
                "who" => rule.who = self.texts(value, who),
                "may" => rule.may = self.texts(value, grant),
                "may_not" => rule.may_not = self.texts(value, ban),
                "without_key" => match value.get_ref() {
                    DeValue::Boolean(is_set) => rule.is_without_key = *is_set,
                    _ => self.mistake(value.span(), "expected true or false, without quotes"),
                },
                "via" => match value.get_ref().as_str() {
                    Some("pyro") => rule.via = Some(Via::Pyro),
                    Some("http") => rule.via = Some(Via::Http),
                    _ => self.mistake(value.span(), "expected via = \"pyro\" or via = \"http\""),
                },
                other => self.mistake(
                    key.span(),
                    format!(
                        "unknown key '{other}'; a rule has who, may, may_not, via and without_key"
                    ),
                ),
            }
        }
        if !table.contains_key("who") {
            self.mistake(span.clone(), "the rule does not say who");
        }
        let is_proof = |who: &Who| matches!(who, Who::Key | Who::Certificate(_));
        if rule.is_without_key && !rule.who.is_empty() && rule.who.iter().all(is_proof) {
            self.mistake(
                span.clone(),
                "without_key admits nobody, because the rule is for clients with the key or a certificate",
            );
        }
        if !table.contains_key("may") && !table.contains_key("may_not") {
            self.mistake(span, "the rule has neither may nor may_not");
        }
        rule
    }

    /// Reads a text or a list of texts. `{ literal = TEXT }` is a text that is meant as it stands.
    fn texts<T>(
        &mut self,
        value: &Spanned<DeValue<'_>>,
        parse: fn(&str) -> Result<T, String>,
    ) -> Vec<T> {
        let items = match value.get_ref() {
            DeValue::Array(items) => items.iter().collect(),
            _ => vec![value],
        };
        let mut all = Vec::with_capacity(items.len());
        for item in items {
            let (text, is_literal) = match item.get_ref() {
                DeValue::Table(table) if table.len() == 1 => {
                    let text = table.get("literal");
                    (text.and_then(|text| text.get_ref().as_str()), true)
                }
                other => (other.as_str(), false),
            };
            match text.map(parse) {
                Some(Ok(parsed)) => {
                    all.push(parsed);
                    if let Some(reason) = text.filter(|_| !is_literal).and_then(doubt_about) {
                        self.mistake(item.span(), reason);
                    }
                }
                Some(Err(reason)) => self.mistake(item.span(), reason),
                None => self.mistake(item.span(), "expected a string or a list of strings; in place of a string, { literal = \"TEXT\" }"),
            }
        }
        all
    }

    fn mistake(&mut self, span: Range<usize>, reason: impl Into<String>) {
        let line = self.line(&span);
        let reason = reason.into();
        self.mistakes.push(Mistake { line, reason });
    }

    fn line(&self, span: &Range<usize>) -> usize {
        let before = self.text.as_bytes().iter().take(span.start);
        before.filter(|&&byte| byte == b'\n').count() + 1
    }
}

fn who(text: &str) -> Result<Who, String> {
    Ok(match text {
        "anyone" => Who::Anyone,
        "unix" => Who::Unix,
        "loopback" => Who::Loopback,
        "key" => Who::Key,
        "cluster-key" => Who::ClusterKey,
        _ => {
            let certificate = text.strip_prefix("cert:").filter(|name| !name.is_empty());
            if let Some(name) = certificate {
                return Ok(Who::Certificate(name.to_owned()));
            }
            let address = text.parse::<IpAddr>().map(IpNet::from);
            let network = address.or_else(|_| text.parse::<IpNet>());
            Who::Network(network.map_err(|_| {
                format!(
                    "unknown caller '{text}'; expected anyone, unix, loopback, key, cluster-key, cert:NAME, an \
                     address, or a network such as 10.1.0.0/16"
                )
            })?)
        }
    })
}

fn grant(text: &str) -> Result<Grant, String> {
    match text {
        "read" => Ok(Grant::Read),
        "write" => Ok(Grant::Write(String::new())),
        "write:own" => Ok(Grant::WriteOwn),
        "admin" => Ok(Grant::Admin),
        _ => match text.strip_prefix("write:") {
            Some(prefix) if !prefix.is_empty() => Ok(Grant::Write(prefix.to_owned())),
            _ => Err(format!(
                "unknown right '{text}'; expected read, write, write:PREFIX, write:own or admin"
            )),
        },
    }
}

/// Reads a right that a rule takes away.
fn ban(text: &str) -> Result<Grant, String> {
    match grant(text)? {
        Grant::WriteOwn => {
            Err("write:own cannot be forbidden; leave it out of may, or forbid write".to_owned())
        }
        other => Ok(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mistake_has_its_line() {
        let text = "[[rule]]\n\
                    who = ['lab7', 'unix']\n\
                    may = ['read', 'wirte']\n\
                    \n\
                    [[rule]]\n\
                    whom = 'anyone'\n\
                    may = [\n  'write:',\n  1,\n]\n\
                    [[rule]]\n\
                    who = '10.0.0.0/33'\n\
                    [other]\n";
        let mistakes = parse(text).unwrap_err();
        let lines: Vec<usize> = mistakes.iter().map(|mistake| mistake.line).collect();
        assert_eq!(lines, [2, 3, 5, 6, 8, 9, 11, 12, 13], "{mistakes:#?}");
        assert!(
            mistakes[0]
                .to_string()
                .starts_with("line 2: unknown caller 'lab7'; ")
        );
    }

    #[test]
    fn what_is_no_file_of_rules_is_refused() {
        for (text, line) in [
            ("", 1),
            ("# all is commented out\n", 1),
            ("[[rule]]\nwho = \"anyone\nmay = 'read'\n", 2),
            ("[rule]\nwho = 'anyone'\n", 1),
            ("rule = ['anyone']", 1),
            ("[[rule]]\nwho = 'cert:'\nmay = 'read'\n", 2),
            ("[[rule]]\nwho = 'anyone'\nmay_not = 'write:own'\n", 3),
            ("[[rule]]\nwho = 'unix'\nmay = { literally = 'read' }\n", 3),
            (
                "[[rule]]\nwho = 'unix'\nmay = 'read'\nwithout_key = 'false'\n",
                4,
            ),
            (
                "[[rule]]\nwho = 'key'\nmay = 'read'\nwithout_key = true\n",
                1,
            ),
        ] {
            let mistakes = parse(text).unwrap_err();
            assert_eq!(mistakes[0].line, line, "{text:?}: {mistakes:?}");
        }
        let long = "#".repeat(FILE_LEN_MAX + 1);
        assert!(parse(&long).unwrap_err()[0].reason.contains("limit 65536"));
    }

    #[test]
    fn a_single_address_is_a_network_of_one() {
        for (text, shown) in [
            ("10.1.7.12", "10.1.7.12"),
            ("fd00::1", "fd00::1"),
            ("10.1.0.0/16", "10.1.0.0/16"),
            ("cluster-key", "cluster-key"),
            ("cert:dome.lab", "cert:dome.lab"),
        ] {
            assert_eq!(who(text).unwrap().to_string(), shown);
        }
    }
}
