//! What the examination found: a fact in plain words, and what to do about it.

use std::fmt;

use serde::Serialize;
use serde_json::{Value as Json, json};

/// The weight of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Severity {
    /// Programs fail, or get another name server than their authors think.
    Problem,
    /// Programs work, and will fail when a node does.
    Warning,
    /// Nothing fails now.
    Note,
}

/// One finding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) severity: Severity,
    /// A word for programs, such as `hmac_key`. It stays the same from version to version.
    pub(super) cause: &'static str,
    /// The fact, in whole sentences.
    pub(super) text: String,
    /// The lines of a list that follows the text.
    pub(super) details: Vec<String>,
    /// What to do, in whole sentences.
    pub(super) fix: String,
    /// True if another finding tells a reader the same. JSON has both, because a script may look for either cause.
    pub(super) is_redundant: bool,
}

impl Finding {
    pub(super) fn problem(
        cause: &'static str,
        text: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self {
            severity: Severity::Problem,
            cause,
            text: text.into(),
            details: Vec::new(),
            fix: fix.into(),
            is_redundant: false,
        }
    }

    pub(super) fn warning(
        cause: &'static str,
        text: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self {
            severity: Severity::Warning,
            ..Self::problem(cause, text, fix)
        }
    }

    pub(super) fn note(
        cause: &'static str,
        text: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self {
            severity: Severity::Note,
            ..Self::problem(cause, text, fix)
        }
    }

    pub(super) fn is_problem(&self) -> bool {
        self.severity == Severity::Problem
    }

    /// Returns the finding for `-o json`, where the details are a part of the text.
    pub(super) fn to_json(&self) -> Json {
        let text = match self.details.is_empty() {
            true => self.text.clone(),
            false => format!("{} {}", self.text, self.details.join("; ")),
        };
        json!({"severity": self.severity, "cause": self.cause, "text": text, "fix": self.fix})
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Problem => "PROBLEM",
            Severity::Warning => "warning",
            Severity::Note => "note",
        };
        write!(f, "{severity}: {}", self.text)
    }
}

/// Maximum number of characters of a text that a server or a registered name supplies.
const EXCERPT_LEN_MAX: usize = 160;

/// Returns a text of a stranger, cut to [`EXCERPT_LEN_MAX`] bytes.
pub(super) fn excerpt(text: &str) -> String {
    hearth_text::excerpt(text, EXCERPT_LEN_MAX).into_owned()
}

/// Returns the start of a list: up to `count_max` items, and the number of the others.
pub(super) fn some_of<T: fmt::Display>(items: &[T], count_max: usize) -> String {
    let shown: Vec<String> = items.iter().take(count_max).map(T::to_string).collect();
    match items.len().saturating_sub(count_max) {
        0 => shown.join(", "),
        others => format!("{} and {others} more", shown.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_cut_and_counted() {
        assert_eq!(some_of(&["a", "b"], 2), "a, b");
        assert_eq!(some_of(&["a", "b", "c", "d"], 2), "a, b and 2 more");
    }
}
