//! Python's regular expressions, refused and matched as Python does, in bounded time.
//!
//! The name server's `list` and `remove` take patterns in the syntax of Python's `re` and match them at the
//! start of names (`re.match`). A pattern is parsed by Python's rules, so that a pattern that Python refuses is
//! refused with the same text. Two engines can run it. The backtracking one works like Python's, and starts at once.
//! The linear one is an automaton, which is far quicker for many names and for some patterns, but which may be costly to
//! build. Where a pattern looks around or back, it only rules names out. [`Search`] shares the work between them, so
//! that a pattern is costly only if it is so for both.
//!
//! Both count their steps, so that all names that one call tries share one budget. Nothing runs without a bound, and
//! the depth of a pattern does not show on the stack of the thread.

mod ast;
mod backtrack;
mod emit;
mod linear;
mod parser;
mod steps;

use std::fmt;
use std::sync::{Arc, OnceLock};

use backtrack::Program;
use linear::Linear;
pub use steps::{STEP_COUNT_MAX, Steps};

/// Maximum number of code points in a pattern.
const SOURCE_LEN_MAX: usize = 10_000;

/// The steps that compiling the automaton counts as, for the choice of an engine.
const COMPILE_COST: u64 = 20_000;

/// Steps that the backtracking engine gets for each one that has gone into building the automaton.
const BACKTRACKING_SHARE: u64 = 3;

/// Steps that may go into building the automaton before they count for that share.
const FREE_BUILD_COST: u64 = 5_000_000;

/// A compiled pattern in the syntax of Python's `re`. It matches at the start of a name (`re.match`). Clones
/// are cheap.
#[derive(Clone)]
pub struct Pattern(Arc<Compiled>);

struct Compiled {
    source: String,
    literal_prefix: String,
    is_prefix: bool,
    /// The least number of characters of a match. Python, too, does not try a shorter name.
    len_min: u64,
    program: Program,
    /// The pattern for the linear engine, and true if that matches no more than the original.
    linear_source: (String, bool),
    /// Compiled at its first use; `None` if it is too large.
    linear: OnceLock<Option<Linear>>,
}

/// The reason why a pattern cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PatternError {
    /// Python refuses the pattern; the text of `re.error`, including the position.
    #[error("{0}")]
    Syntax(String),
    /// Python raises `OverflowError`.
    #[error("the repetition number is too large")]
    RepetitionTooLarge,
    /// Python raises `RecursionError`.
    #[error("maximum recursion depth exceeded")]
    TooDeep,
    /// Python raises `ValueError`.
    #[error("ASCII and UNICODE flags are incompatible")]
    FlagConflict,
    /// The pattern is valid, but compiling or running it would exceed a bound.
    #[error("{0}")]
    TooExpensive(String),
}

impl Pattern {
    /// Compiles `source`.
    ///
    /// # Errors
    /// [`PatternError`] if Python refuses the pattern, or if it exceeds a bound of this module.
    pub fn parse(source: &str) -> Result<Self, PatternError> {
        let len = source.chars().count();
        if len > SOURCE_LEN_MAX {
            let text = format!("pattern too long ({len} characters, max={SOURCE_LEN_MAX})");
            return Err(PatternError::TooExpensive(text));
        }
        let parsed = parser::parse(source)?;
        let (literal_prefix, is_prefix) = emit::literal_prefix(&parsed.body);
        Ok(Self(Arc::new(Compiled {
            source: source.to_owned(),
            literal_prefix,
            is_prefix,
            len_min: parsed.body.width.0,
            program: Program::new(&parsed.body, &parsed.referenced)?,
            linear_source: emit::emit(&parsed.body),
            linear: OnceLock::new(),
        })))
    }

    /// Returns the source text.
    pub fn source(&self) -> &str {
        &self.0.source
    }

    /// Returns the text that every match starts with; empty if there is none. Only names with this prefix need
    /// to be tried.
    pub fn literal_prefix(&self) -> &str {
        &self.0.literal_prefix
    }

    /// Returns the literal prefix if the pattern matches all names that start with it and no others.
    pub fn as_prefix(&self) -> Option<&str> {
        self.0.is_prefix.then_some(self.literal_prefix())
    }

    /// Begins to try the pattern on names, within `steps` for all of them.
    pub fn search(&self, steps: Steps) -> Search<'_> {
        Search {
            pattern: &self.0,
            steps,
            memory: backtrack::Memory::default(),
            cache: None,
            built: 0,
            backtracked: 0,
        }
    }

    /// Returns true if the pattern matches at the start of `name`. For many names see [`Self::search`].
    ///
    /// # Errors
    /// [`PatternError::TooExpensive`] if that takes more steps than a whole call may take.
    pub fn matches(&self, name: &str) -> Result<bool, PatternError> {
        self.search(Steps::default()).matches(name)
    }
}

/// A pattern that is tried on one name after the other, within one budget of steps.
pub struct Search<'a> {
    pattern: &'a Compiled,
    steps: Steps,
    memory: backtrack::Memory,
    cache: Option<Box<linear::Cache>>,
    /// The steps that have gone into building the automaton, and into backtracking in its place.
    built: u64,
    backtracked: u64,
}

impl Search<'_> {
    /// Returns true if the pattern matches at the start of `name`.
    ///
    /// # Errors
    /// [`PatternError::TooExpensive`] once the steps run out, and for every later call.
    pub fn matches(&mut self, name: &str) -> Result<bool, PatternError> {
        let Compiled {
            len_min,
            program,
            linear_source: (source, is_exact),
            linear,
            ..
        } = self.pattern;
        loop {
            self.steps.take(1)?;
            if (name.len() as u64) < *len_min {
                return Ok(false);
            }
            let owed = self.built.saturating_sub(FREE_BUILD_COST) + COMPILE_COST;
            let left = (owed * BACKTRACKING_SHARE).saturating_sub(self.backtracked);
            if left > 0 {
                let backtrack = |steps: &mut Steps| program.matches(name, &mut self.memory, steps);
                let (result, spent) = self.steps.lend(left, backtrack);
                self.backtracked += spent;
                if result.is_ok() {
                    return result;
                }
            }
            let Some(linear) = linear.get_or_init(|| Linear::new(source)) else {
                break;
            };
            let cache = self.cache.get_or_insert_with(|| Box::new(linear.cache()));
            let (left, built) = (
                FREE_BUILD_COST + self.built + name.len() as u64,
                &mut self.built,
            );
            match self
                .steps
                .lend(left, |steps| linear.matches(name, cache, steps, built))
            {
                (Ok(true), _) if !is_exact => break,
                (Ok(matches), _) => return Ok(matches),
                (Err(_), spent) => self.built += spent,
            }
        }
        program.matches(name, &mut self.memory, &mut self.steps)
    }

    /// Returns the steps that are left.
    pub fn into_steps(self) -> Steps {
        self.steps
    }
}

impl fmt::Debug for Search<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Search")
            .field("steps", &self.steps)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pattern").field(&self.0.source).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tests/integration/patterns.rs` has the same cases for a new search, which begins by backtracking.
    #[test]
    fn the_automaton_agrees_with_cpython() {
        let lines = include_str!("../../tests/patterns/cpython-3.11.jsonl").lines();
        let mut lines = lines.map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        let texts = lines.next().unwrap()["texts"].as_array().unwrap().clone();
        let mut compared_count = 0;
        for line in lines {
            let pattern = Pattern::parse(line["pattern"].as_str().unwrap());
            let (Ok(pattern), Some(expected)) = (pattern, line["matches"].as_str()) else {
                continue;
            };
            let mut search = pattern.search(Steps::default());
            search.backtracked = u64::MAX / 2;
            for (text, expected) in texts.iter().zip(expected.chars()) {
                let found = search.matches(text.as_str().unwrap());
                assert_eq!(found, Ok(expected == '1'), "{pattern:?} on {text}");
            }
            compared_count += usize::from(search.cache.is_some());
        }
        assert!(compared_count > 300, "{compared_count}");
    }
}
