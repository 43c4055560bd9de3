//! The description of a program's command line, and what was read from one.

use crate::{Stop, argparse, optparse};

/// The option parser of Python that a program uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parser {
    /// `optparse`: words that are no options are left to the program.
    Optparse,
    /// `argparse`: a word that is no option is a mistake, unless the program has commands.
    Argparse,
}

/// The argument of an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Argument {
    /// No argument.
    None,
    /// No argument; the help is printed.
    Help,
    /// Any text.
    Text,
    /// A whole number.
    Int,
}

impl Argument {
    pub(crate) fn is_needed(self) -> bool {
        matches!(self, Self::Text | Self::Int)
    }
}

/// An option of a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opt {
    /// The short form with its hyphen, empty if there is none.
    pub short: &'static str,
    /// The long form with its hyphens.
    pub long: &'static str,
    /// The argument.
    pub argument: Argument,
}

impl Opt {
    /// Returns an option with these forms.
    pub const fn new(short: &'static str, long: &'static str, argument: Argument) -> Self {
        Self {
            short,
            long,
            argument,
        }
    }
}

/// The command line of a program.
#[derive(Debug)]
pub struct CommandLine {
    /// The program's name in the texts below.
    pub program: &'static str,
    /// The rules.
    pub parser: Parser,
    /// The options. In an error, `argparse` names them in this order.
    pub options: &'static [Opt],
    /// The commands, of which `argparse` requires one. Empty: the program has none.
    pub commands: &'static [&'static str],
    /// The text before an error.
    pub usage: &'static str,
    /// The text of `--help`, as on a terminal of 80 columns.
    pub help: &'static str,
}

/// A value that was given to an option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Given {
    /// None: the option has no argument.
    Flag,
    /// A text.
    Text(String),
    /// A number.
    Int(i64),
}

/// The content of a valid command line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parsed {
    /// The options by their long forms, in order. The last of several with the same name counts.
    pub given: Vec<(&'static str, Given)>,
    /// The words that are no options. With `argparse`, the command comes first.
    pub words: Vec<String>,
}

impl Parsed {
    /// Returns true if the option was given.
    pub fn has(&self, long: &str) -> bool {
        self.last(long).is_some()
    }

    /// Returns the text that was given to an option.
    pub fn text(&self, long: &str) -> Option<&str> {
        match self.last(long)? {
            Given::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the number that was given to an option.
    pub fn int(&self, long: &str) -> Option<i64> {
        match self.last(long)? {
            Given::Int(number) => Some(*number),
            _ => None,
        }
    }

    fn last(&self, long: &str) -> Option<&Given> {
        let mut latest = self.given.iter().rev();
        latest
            .find(|(name, _)| *name == long)
            .map(|(_, value)| value)
    }
}

/// An end of the parsing: help, or a mistake in the words of Python's parser.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Halt {
    Help,
    Mistake(String),
}

impl CommandLine {
    /// Reads the arguments of a program that runs under the name `program`.
    ///
    /// # Errors
    /// [`Stop`] with the help, or with the usage and the first mistake.
    pub fn parse(&self, program: &str, arguments: &[String]) -> Result<Parsed, Stop> {
        let parsed = match self.parser {
            Parser::Optparse => optparse::parse(self.options, arguments),
            Parser::Argparse => argparse::parse(self.options, self.commands, arguments),
        };
        parsed.map_err(|halt| match halt {
            Halt::Help => Stop::Text(self.help.replace(self.program, program)),
            Halt::Mistake(reason) => self.mistake(program, &reason),
        })
    }

    /// Returns the end of a program whose command line is wrong for this reason.
    pub fn mistake(&self, program: &str, reason: &str) -> Stop {
        let usage = self.usage.replace(self.program, program);
        let gap = match self.parser {
            Parser::Optparse => "\n",
            Parser::Argparse => "",
        };
        Stop::Usage(format!("{usage}{gap}{program}: error: {reason}\n"))
    }
}
