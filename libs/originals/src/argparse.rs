//! The rules of Python's `argparse`.
//!
//! A program with commands reads as `parse_known_args`: a word that is not an option of the program becomes an
//! argument of the command. A program without commands refuses such a word.

use hearth_wire::repr::str_repr;
use hearth_wire::uri::python_int;

use crate::command_line::{Argument, Given, Halt, Opt, Parsed};

/// The kind of an argument by its form alone, before it is assigned to an option or the command.
#[derive(Debug, Clone)]
enum Kind {
    /// A plain argument, or any argument after `--`.
    Word,
    /// The `--` itself.
    Dashes,
    /// An argument with a hyphen that is not an option of the program.
    Unknown,
    /// An option of the program, with the text attached to it.
    Option {
        option: Opt,
        is_long: bool,
        attached: Option<String>,
    },
}

pub(crate) fn parse(
    options: &[Opt],
    commands: &[&str],
    arguments: &[String],
) -> Result<Parsed, Halt> {
    let mut kinds = Vec::with_capacity(arguments.len());
    for argument in arguments {
        let is_after_dashes = kinds.iter().any(|kind| matches!(kind, Kind::Dashes));
        kinds.push(match argument.as_str() {
            _ if is_after_dashes => Kind::Word,
            "--" => Kind::Dashes,
            text => kind_of(options, text)?,
        });
    }
    let mut parser = Parser {
        options,
        commands,
        arguments,
        kinds,
        parsed: Parsed::default(),
        command: None,
    };
    parser.run()?;
    let Parser {
        mut parsed,
        command,
        ..
    } = parser;
    match command {
        Some(command) => parsed.words.insert(0, command),
        None if !commands.is_empty() => {
            return mistake("the following arguments are required: command".to_owned());
        }
        None if !parsed.words.is_empty() => {
            let words = parsed.words.join(" ");
            return mistake(format!("unrecognized arguments: {words}"));
        }
        None => {}
    }
    Ok(parsed)
}

struct Parser<'a> {
    options: &'a [Opt],
    commands: &'a [&'a str],
    arguments: &'a [String],
    kinds: Vec<Kind>,
    /// The options, and the words behind the command.
    parsed: Parsed,
    command: Option<String>,
}

impl Parser<'_> {
    fn run(&mut self) -> Result<(), Halt> {
        let mut index = 0;
        while let Some(option_index) = self.next_option(index) {
            if index != option_index {
                let after_command = self.take_command(index)?;
                if after_command > index {
                    index = after_command;
                    continue;
                }
                self.take_extras(index, option_index);
            }
            index = self.take_option(option_index)?;
        }
        let after_command = self.take_command(index)?;
        self.take_extras(after_command, self.arguments.len());
        Ok(())
    }

    fn next_option(&self, index: usize) -> Option<usize> {
        (index..self.kinds.len()).find(|index| {
            matches!(
                self.kinds.get(*index),
                Some(Kind::Unknown | Kind::Option { .. })
            )
        })
    }

    fn take_extras(&mut self, start: usize, end: usize) {
        let extras = self.arguments.get(start..end).unwrap_or_default();
        self.parsed.words.extend_from_slice(extras);
    }

    /// Takes the first plain argument as the command; an adjacent `--` goes with it. Returns the index after it.
    fn take_command(&mut self, start: usize) -> Result<usize, Halt> {
        if self.command.is_some() || self.commands.is_empty() {
            return Ok(start);
        }
        let is_dashes = |index| matches!(self.kinds.get(index), Some(Kind::Dashes));
        let index = if is_dashes(start) { start + 1 } else { start };
        if !matches!(self.kinds.get(index), Some(Kind::Word)) {
            return Ok(start);
        }
        let end = if is_dashes(index + 1) {
            index + 2
        } else {
            index + 1
        };
        let command = self.arguments.get(index).cloned().unwrap_or_default();
        if !self.commands.contains(&command.as_str()) {
            let choices: Vec<String> = self.commands.iter().map(|name| str_repr(name)).collect();
            return mistake(format!(
                "argument command: invalid choice: {} (choose from {})",
                str_repr(&command),
                choices.join(", ")
            ));
        }
        self.command = Some(command);
        Ok(end)
    }

    /// Applies the option at `index` and returns the index after the option and its value.
    fn take_option(&mut self, index: usize) -> Result<usize, Halt> {
        let Some(Kind::Option {
            mut option,
            is_long,
            mut attached,
        }) = self.kinds.get(index).cloned()
        else {
            self.take_extras(index, index + 1);
            return Ok(index + 1);
        };
        // Joined short options are applied only after all of them have been parsed.
        let mut flags = Vec::new();
        while !option.argument.is_needed() {
            flags.push(option);
            let Some(letters) = attached else {
                self.set_all(&flags)?;
                return Ok(index + 1);
            };
            let mut rest = letters.chars();
            let next = rest.next().filter(|_| !is_long).and_then(|letter| {
                let short = format!("-{letter}");
                self.options.iter().find(|option| option.short == short)
            });
            let Some(next) = next else {
                let letters = str_repr(&letters);
                return refuse(&option, &format!("ignored explicit argument {letters}"));
            };
            option = *next;
            attached = Some(rest.as_str().to_owned()).filter(|rest| !rest.is_empty());
        }
        let (value, end) = match (attached, self.kinds.get(index + 1)) {
            (Some(value), _) => (value, index + 1),
            (None, Some(Kind::Word)) => {
                let value = self.arguments.get(index + 1).cloned();
                (value.unwrap_or_default(), index + 2)
            }
            (None, _) => return refuse(&option, "expected one argument"),
        };
        self.set_all(&flags)?;
        self.set(&option, value)?;
        Ok(end)
    }

    fn set_all(&mut self, flags: &[Opt]) -> Result<(), Halt> {
        flags
            .iter()
            .try_for_each(|option| self.set(option, String::new()))
    }

    fn set(&mut self, option: &Opt, value: String) -> Result<(), Halt> {
        let value = match option.argument {
            Argument::Help => return Err(Halt::Help),
            Argument::None => Given::Flag,
            Argument::Text => Given::Text(value),
            Argument::Int => match python_int(&value) {
                Some(number) => Given::Int(number),
                None => {
                    let value = str_repr(&value);
                    return refuse(option, &format!("invalid int value: {value}"));
                }
            },
        };
        self.parsed.given.push((option.long, value));
        Ok(())
    }
}

fn kind_of(options: &[Opt], text: &str) -> Result<Kind, Halt> {
    if !text.starts_with('-') || text.len() == 1 {
        return Ok(Kind::Word);
    }
    let (name, attached) = match text.split_once('=') {
        Some((name, value)) => (name, Some(value.to_owned())),
        None => (text, None),
    };
    let exact = |name: &str| {
        options
            .iter()
            .find(|option| option.short == name || option.long == name)
    };
    let found = |option: &Opt, is_long, attached| {
        Ok(Kind::Option {
            option: *option,
            is_long,
            attached,
        })
    };
    if let Some(option) = exact(text) {
        return found(option, text == option.long, None);
    }
    if let Some(option) = exact(name) {
        return found(option, name == option.long, attached);
    }
    if name.starts_with("--") {
        let begins = |option: &&Opt| option.long.starts_with(name);
        let matches: Vec<&Opt> = options.iter().filter(begins).collect();
        match matches.as_slice() {
            [] => {}
            [only] => return found(only, true, attached),
            several => {
                let names: Vec<&str> = several.iter().map(|option| option.long).collect();
                let names = names.join(", ");
                return mistake(format!("ambiguous option: {text} could match {names}"));
            }
        }
    } else {
        let letter_len = text.chars().nth(1).map_or(0, char::len_utf8);
        let (short, letters) = text.split_at(1 + letter_len);
        if let Some(option) = options.iter().find(|option| option.short == short) {
            return found(option, false, Some(letters.to_owned()));
        }
    }
    Ok(if is_negative_number(text) || text.contains(' ') {
        Kind::Word
    } else {
        Kind::Unknown
    })
}

/// Returns true for the texts that match `^-\d+$|^-\d*\.\d+$`.
fn is_negative_number(text: &str) -> bool {
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let number = text.strip_prefix('-').unwrap_or_default();
    match number.split_once('.') {
        Some((whole, fraction)) => is_digits(whole) && is_digits(fraction) && !fraction.is_empty(),
        None => is_digits(number) && !number.is_empty(),
    }
}

fn refuse<T>(option: &Opt, reason: &str) -> Result<T, Halt> {
    let Opt { short, long, .. } = option;
    let gap = if short.is_empty() { "" } else { "/" };
    mistake(format!("argument {short}{gap}{long}: {reason}"))
}

fn mistake<T>(reason: String) -> Result<T, Halt> {
    Err(Halt::Mistake(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: &[Opt] = &[
        Opt::new("-h", "--help", Argument::Help),
        Opt::new("-n", "--host", Argument::Text),
        Opt::new("-p", "--port", Argument::Int),
        Opt::new("-v", "--verbose", Argument::None),
        Opt::new("", "--bchost", Argument::Text),
    ];
    const COMMANDS: &[&str] = &["lookup", "setmeta"];

    fn parsed(commands: &[&str], arguments: &[&str]) -> Result<Parsed, Halt> {
        let arguments: Vec<String> = arguments.iter().map(|text| (*text).to_owned()).collect();
        parse(OPTIONS, commands, &arguments)
    }

    #[test]
    fn unknown_options_become_words_of_the_command() {
        for (arguments, words) in [
            (&["-x", "lookup", "a"][..], &["lookup", "-x", "a"][..]),
            (
                &["setmeta", "a", "--zz", "-5"],
                &["setmeta", "a", "--zz", "-5"],
            ),
            (&["lookup", "--", "-n"], &["lookup", "-n"]),
            (&["--", "lookup", "-n"], &["lookup", "-n"]),
            (&["lookup", "a", "--", "b"], &["lookup", "a", "--", "b"]),
        ] {
            let parsed = parsed(COMMANDS, arguments).expect("valid options");
            assert_eq!(parsed.words, words);
        }
    }

    #[test]
    fn options_stand_anywhere_and_may_be_shortened_and_joined() {
        let arguments = ["lookup", "-vnhost", "x", "--por", " 1_0"];
        let options = parsed(COMMANDS, &arguments).expect("valid options");
        assert_eq!(options.text("--host"), Some("host"));
        assert_eq!(options.int("--port"), Some(10));
        assert!(options.has("--verbose"));
        assert_eq!(options.words, ["lookup", "x"]);
    }

    #[test]
    fn mistakes_read_as_in_argparse() {
        for (arguments, reason) in [
            (&[][..], "the following arguments are required: command"),
            (&["-n"], "argument -n/--host: expected one argument"),
            (&["-n", "-v"], "argument -n/--host: expected one argument"),
            (&["--bch"], "argument --bchost: expected one argument"),
            (&["-p", "x"], "argument -p/--port: invalid int value: 'x'"),
            (&["--h"], "ambiguous option: --h could match --help, --host"),
            (
                &["--verbose=1"],
                "argument -v/--verbose: ignored explicit argument '1'",
            ),
            (
                &["-verbose"],
                "argument -v/--verbose: ignored explicit argument 'erbose'",
            ),
            (
                &["bogus"],
                "argument command: invalid choice: 'bogus' (choose from 'lookup', 'setmeta')",
            ),
        ] {
            assert_eq!(
                parsed(COMMANDS, arguments),
                mistake(reason.to_owned()),
                "{arguments:?}"
            );
        }
        assert_eq!(
            parsed(&[], &["a", "-v", "--zz"]),
            mistake("unrecognized arguments: a --zz".to_owned())
        );
    }
}
